//! Tells whether the client of the current request has disconnected (`safety.md` 5).
//!
//! A server notices a closed connection only when it reads from it again, after the request has
//! started. A node that resumes from a pause would therefore execute changes that their clients
//! have long since retried elsewhere. The kernel already knows, so this module asks it.

use std::{future::Future, os::fd::RawFd};
use tokio::net::TcpStream;

/// Why an administrative change was dropped.
pub const DISCONNECTED: &str = "the client has disconnected: nothing was changed";

tokio::task_local! {
    static SOCKET: Option<RawFd>;
}

/// The socket of a client's connection. The simulated network has none.
pub struct ClientSocket(Option<RawFd>);

impl ClientSocket {
    #[cfg(not(madsim))]
    pub fn of(stream: &TcpStream) -> ClientSocket {
        ClientSocket(Some(std::os::fd::AsRawFd::as_raw_fd(stream)))
    }

    #[cfg(madsim)]
    pub fn of(_: &TcpStream) -> ClientSocket {
        ClientSocket(None)
    }

    /// Runs the future that owns the stream and handles its requests.
    pub fn scope<F: Future>(self, serve: F) -> impl Future<Output = F::Output> {
        SOCKET.scope(self.0, serve)
    }
}

/// Whether the current task serves a client that has closed or reset its connection.
pub fn has_disconnected() -> bool {
    SOCKET.try_with(|socket| socket.is_some_and(is_closed)).unwrap_or(false)
}

/// Resolves when the client has closed the connection, even if unread data precedes the end.
#[cfg(all(target_os = "linux", not(madsim)))]
pub async fn closed(stream: &mut TcpStream) {
    // The socket is not registered for urgent data, so only its end satisfies this interest.
    let _ = stream.ready(tokio::io::Interest::PRIORITY).await;
}

#[cfg(not(all(target_os = "linux", not(madsim))))]
pub async fn closed(_: &mut TcpStream) {
    std::future::pending().await
}

/// Unlike a read, this also works if unread data precedes the end, such as TLS's closing alert.
fn is_closed(fd: RawFd) -> bool {
    #[cfg(target_os = "linux")]
    let events = libc::POLLRDHUP;
    #[cfg(not(target_os = "linux"))]
    let events = libc::POLLHUP;
    let mut socket = libc::pollfd { fd, events, revents: 0 };
    // SAFETY: the pointer refers to one valid `pollfd`.
    unsafe { libc::poll(&mut socket, 1, 0) > 0 }
}
