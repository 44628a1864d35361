//! The errors of all calls.

/// Why a call did not succeed.
#[derive(thiserror::Error)]
pub enum Error {
    /// The server rejected the request. The problem document gives the reason and what to do.
    #[error("{0}")]
    Refused(Box<baton_api_types::Problem>),
    /// No node responded in time. The outcome is unknown.
    #[error("no node responded in time: {0}")]
    Unreachable(String),
    /// The response has an unknown format.
    #[error("invalid response: {0}")]
    Unreadable(String),
    /// An argument is invalid, or a worker cannot continue: see [`Error::is_ended`].
    #[error("{0}")]
    Invalid(String),
    /// The member has left or was stopped.
    #[error("the member has left")]
    Closed,
}

/// Begins the text of the error for a member that ended by itself.
const ENDED: &str = "the worker has stopped: ";

impl Error {
    /// The server's code, such as `STALE_TOKEN`. None if the server has not rejected anything.
    pub fn code(&self) -> Option<&str> {
        match self {
            Error::Refused(problem) => Some(&problem.code),
            _ => None,
        }
    }
    /// Whether the member has ended, in which case the program must start a new member.
    pub fn is_ended(&self) -> bool {
        match self {
            Error::Closed => true,
            Error::Invalid(text) => text.starts_with(ENDED),
            _ => false,
        }
    }
    #[cfg(not(madsim))]
    pub(crate) fn ended(reason: impl std::fmt::Display) -> Error {
        Error::Invalid(format!("{ENDED}{reason}"))
    }
}

/// The text for users, because `main` prints the error that it returns with `Debug`.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
