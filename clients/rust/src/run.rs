//! The whole life of a worker in one call.

#[cfg(unix)]
use crate::signals::StopSignal;
use crate::{
    admin::Admin,
    builder::Builder,
    callbacks::{Listener, ListenerError},
    credentials::Credentials,
    error::Error,
    guard::Guard,
    lease_thread::{self, Task},
    log::Log,
    member::Member,
};
use std::{env, future::Future, time::Duration};
use tokio::select;

#[doc(hidden)]
pub const LONG_POLL: Duration = Duration::from_secs(2);

/// Runs `work` for each partition of `topic` that this process owns, until SIGTERM or Ctrl-C. Then
/// it releases the partitions, and other members get them at once.
///
/// [`Builder::work`] says when the handler is called and when it has to return. The addresses of
/// the nodes and the credentials come from the environment ([`Member::from_env`]). For other
/// options use [`Builder::run`].
///
/// ```no_run
/// use std::time::Duration;
///
/// #[tokio::main]
/// async fn main() -> Result<(), baton_client::Error> {
///     baton_client::run("billing", "tenants", async |tenant| {
///         while tenant.sleep(Duration::from_secs(1)).await {
///             println!("working on {tenant} with token {}", tenant.check()?);
///         }
///         Ok(())
///     })
///     .await
/// }
/// ```
pub async fn run<F, W>(
    group: impl Into<String>,
    topic: impl Into<String>,
    work: F,
) -> Result<(), Error>
where
    F: Fn(Guard) -> W + Send + Sync + 'static,
    W: Future<Output = Result<(), ListenerError>> + Send + 'static,
{
    Member::from_env(group).topics([topic]).work(work).run().await
}

/// Like [`run`], for each key of the group. [`Guard::key`] is its name.
pub async fn run_keys<F, W>(group: impl Into<String>, work: F) -> Result<(), Error>
where
    F: Fn(Guard) -> W + Send + Sync + 'static,
    W: Future<Output = Result<(), ListenerError>> + Send + 'static,
{
    Member::from_env(group).keys().work(work).run().await
}

/// Like [`run`], for a job that runs in exactly one of the processes that use this name.
pub async fn singleton<F, W>(name: impl Into<String>, work: F) -> Result<(), Error>
where
    F: Fn(Guard) -> W + Send + Sync + 'static,
    W: Future<Output = Result<(), ListenerError>> + Send + 'static,
{
    Member::from_env(name).singleton().work(work).run().await
}

impl Admin {
    /// A client configured from the environment, like [`Member::from_env`].
    pub fn from_env() -> Result<Admin, Error> {
        Ok(Admin::over(Member::from_env("").settings.http()?))
    }
}

impl Member {
    /// Configures a member with long polls, and from the same environment variables as the CLI:
    /// `BATON_SERVERS`, `BATON_CLUSTER`, `BATON_CA`, and `BATON_TOKEN_FILE` or else `BATON_TOKEN`.
    pub fn from_env(group: impl Into<String>) -> Builder<()> {
        let group = group.into();
        let list = setting("BATON_SERVERS").unwrap_or_else(|| "127.0.0.1:7600".into());
        let servers = list.split(',').map(str::trim).filter(|s| !s.is_empty());
        let (ca, token) = (setting("BATON_CA").map(Into::into), setting("BATON_TOKEN"));
        let mut builder = Member::builder(servers, &group).long_poll(LONG_POLL);
        builder.settings.cluster = setting("BATON_CLUSTER");
        let Some(file) = setting("BATON_TOKEN_FILE") else {
            return builder.credentials(Credentials { ca, token });
        };
        let differs = |t: String| {
            baton_security::read_text(file.as_ref()).is_ok_and(|f| f.trim() != t.trim())
        };
        if token.is_some_and(differs) {
            Log::new(&group, true).warn("BATON_TOKEN is ignored, because BATON_TOKEN_FILE is set");
        }
        builder.credentials(Credentials { ca, token: None }).token_file(file)
    }
}

impl<L: Listener> Builder<L> {
    /// Runs the member until SIGTERM or Ctrl-C, then leaves the group within the
    /// [`shutdown_timeout`](Self::shutdown_timeout). A second Ctrl-C terminates the process.
    ///
    /// If the program has no `tracing` subscriber, the log goes to standard error.
    pub async fn run(mut self) -> Result<(), Error> {
        let no_signals = |e| Error::Invalid(format!("cannot listen for signals: {e}"));
        let stop = StopSignal::listen().map_err(no_signals)?;
        self.settings.logs_to_stderr = true;
        let limit = self.settings.shutdown_timeout;
        let action = if self.settings.join_options.prepares { "handing over" } else { "releasing" };
        let member = self.spawn().await?;
        // The program's runtime may be too busy to notice a signal or a time limit.
        let mut task = Task(lease_thread::runtime()?.spawn(async move {
            select! {
                received = stop.received() => received.map_err(no_signals)?,
                reason = member.ended() => return Err(Error::ended(reason)),
            }
            member
                .context
                .log
                .info(&format!("stopping: {action} all partitions; Ctrl-C exits at once"));
            member.leave_within(limit).await
        }));
        (&mut task.0).await.unwrap_or_else(|e| Err(Error::ended(e)))
    }
}

#[cfg(not(unix))]
struct StopSignal;

#[cfg(not(unix))]
impl StopSignal {
    fn listen() -> std::io::Result<StopSignal> {
        Ok(StopSignal)
    }
    /// The handler stays installed, so every later Ctrl-C has to terminate the process.
    async fn received(&self) -> std::io::Result<()> {
        tokio::signal::ctrl_c().await?;
        tokio::spawn(async {
            if tokio::signal::ctrl_c().await.is_ok() {
                std::process::exit(130);
            }
        });
        Ok(())
    }
}

/// An environment variable that is not empty.
fn setting(name: &str) -> Option<String> {
    env::var(name).ok().filter(|text| !text.trim().is_empty())
}
