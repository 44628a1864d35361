//! The handler of one key. It returns only when all the key's processes are gone, and only then
//! does the library release the key.

use super::{
    children::Children,
    keeper::{self, Deadlines, Outcome},
};
use crate::child::describe_exit;
use baton_client::{
    Guard, ListenerError,
    clock::{self, Nanos},
};
use std::{
    ffi::{OsStr, OsString},
    io::{self, BufReader, Write},
    net::Shutdown,
    os::{
        fd::OwnedFd,
        unix::{ffi::OsStrExt, net::UnixStream, process::CommandExt},
    },
    process::Command,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};
use tokio::{select, sync::watch, task::yield_now, time::sleep};

/// The pause while a guard has yet to show a renewal.
const RENEWAL_POLL: Duration = Duration::from_millis(20);
/// The pause when no change is expected.
const IDLE_POLL: Duration = Duration::from_secs(3);
/// The exit code if Ctrl-C has cut work short.
pub const INTERRUPTED: u8 = 130;
/// The status of a command that has no handler for SIGTERM.
const TERMINATED: u8 = 143;

/// Every change wakes all handlers.
#[derive(Clone, Copy, Default)]
pub struct State {
    /// The newest deadline of the lease. The library announces it before the guards have it.
    pub lease: Nanos,
    /// The supervisor's exit code, once it is stopping.
    pub exit: Option<u8>,
    /// Whether all commands must be killed immediately.
    pub is_killing: bool,
}

/// What the handlers of all keys share.
pub struct Handler {
    pub group: String,
    pub is_singleton: bool,
    /// The keeper's settings, followed by the command.
    pub arguments: Vec<OsString>,
    pub variables: Vec<(&'static str, OsString)>,
    pub state: watch::Sender<State>,
    pub children: Mutex<Children>,
    /// Held while a keeper starts.
    pub starting: tokio::sync::Mutex<()>,
    /// Why a singleton's command has failed, to be reported before the supervisor leaves.
    pub failure: OnceLock<(Guard, String)>,
}

impl Handler {
    pub fn children(&self) -> MutexGuard<'_, Children> {
        self.children.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops all commands. The first call decides the exit code.
    pub fn stop(&self, code: u8) {
        self.state.send_modify(|state| state.exit = state.exit.or(Some(code)));
    }

    /// A command that exits with 0 after the first Ctrl-C was not cut short.
    fn note_success(&self) {
        self.state.send_if_modified(|state| {
            let is_interrupted = state.exit == Some(INTERRUPTED) && !state.is_killing;
            if is_interrupted {
                state.exit = Some(0);
            }
            is_interrupted
        });
    }

    pub async fn work(self: Arc<Self>, guard: Guard) -> Result<(), ListenerError> {
        let mut grant =
            Grant { guard, state: self.state.subscribe(), deadlines: Deadlines::default() };
        while let Some(deadlines) = grant.read_deadlines().filter(|d| d.terminate > 0) {
            if clock::now() >= deadlines.terminate {
                // Only a renewal allows another start.
                grant.changed(Some(deadlines)).await;
                continue;
            }
            let outcome = self.run_keeper(&mut grant).await;
            let outcome = outcome.map_err(|e| format!("cannot start the command: {e}"))?;
            if outcome.is_success() {
                self.note_success();
            }
            if let Outcome::Exited { has_killed_descendants: true, .. } = outcome {
                tracing::warn!("killed processes that outlived the command for {}", grant.guard);
            }
            match outcome {
                Outcome::Stopped { .. } if grant.is_wanted() => tracing::warn!(
                    "stopped the command for {}, because the lease was about to expire",
                    grant.guard
                ),
                Outcome::Stopped { is_overdue: false, code: None | Some(0 | TERMINATED) } => {}
                Outcome::Stopped { is_overdue: false, code: Some(code) } => tracing::warn!(
                    "the command for {} exited with status {code} while it was stopping",
                    grant.guard
                ),
                Outcome::Stopped { is_overdue: true, .. } => tracing::warn!(
                    "killed the command for {}, because it did not exit in time after SIGTERM",
                    grant.guard
                ),
                Outcome::Exited { code, reason, .. } if self.is_singleton => {
                    match code {
                        0 => tracing::info!("{reason}"),
                        _ => tracing::warn!("{reason}"),
                    }
                    if code != 0 && grant.is_wanted() {
                        let _ = self.failure.set((grant.guard.clone(), reason));
                    }
                    self.stop(code);
                }
                Outcome::Exited { reason, .. } => return Err(reason.into()),
                Outcome::Failed(why) => return Err(format!("the keeper failed: {why}").into()),
            }
        }
        // An earlier return would count as the recovery of a failing key.
        grant.guard.ended().await;
        Ok(())
    }

    /// Runs the command once. Fails only if nothing was started. If the future is dropped, the
    /// socket closes, and the keeper kills the command.
    async fn run_keeper(&self, grant: &mut Grant) -> io::Result<Outcome> {
        // A start blocks the thread, so renewals and signals get a turn between two starts.
        let turn = self.starting.lock().await;
        yield_now().await;
        let Some(mut sent) = grant.read_deadlines().filter(|d| d.terminate > 0) else {
            return Ok(Outcome::NOT_STARTED);
        };
        let (mut socket, input) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        socket.write_all(&sent.encode())?;
        let command = self.keeper_command(&grant.guard, input);
        let (keeper, mut gone) = self.children().spawn(&grant.guard.to_string(), command)?;
        drop(turn);
        let status = loop {
            let deadlines = grant.read_deadlines();
            match deadlines {
                Some(new) if new == sent || socket.write_all(&new.encode()).is_ok() => sent = new,
                // The key is lost, or the keeper has missed hundreds of messages.
                _ => _ = socket.shutdown(Shutdown::Write),
            }
            self.children().resume(keeper);
            select! { biased;
                status = &mut gone => break status.map_err(io::Error::other)?,
                () = grant.changed(deadlines) => {}
            }
        };
        let mut outcomes =
            serde_json::Deserializer::from_reader(BufReader::new(socket)).into_iter();
        let reported = outcomes.next().and_then(Result::ok);
        Ok(reported.unwrap_or_else(|| Outcome::Failed(format!("it {}", describe_exit(status)))))
    }

    fn keeper_command(&self, guard: &Guard, input: UnixStream) -> Command {
        let mut command = Command::new(keeper::PROGRAM);
        command
            .arg0(OsStr::from_bytes(keeper::NAME.to_bytes()))
            .arg(keeper::FLAG)
            .args(&self.arguments)
            .envs(self.variables.iter().cloned())
            .env("BATON_GROUP", &self.group)
            .env("BATON_KEY", guard.to_string())
            .env("BATON_VALUE", guard.value().unwrap_or_default())
            .env("BATON_RESOURCE", guard.resource())
            .env("BATON_FENCING_TOKEN", guard.token().to_string())
            .stdin(OwnedFd::from(input));
        command
    }
}

/// Turns a guard and the supervisor's state into deadlines.
struct Grant {
    guard: Guard,
    state: watch::Receiver<State>,
    deadlines: Deadlines,
}

impl Grant {
    fn is_wanted(&self) -> bool {
        self.guard.is_active() && self.state.borrow().exit.is_none()
    }

    /// None if the command must be killed immediately. `terminate` is 0 if it must stop.
    fn read_deadlines(&mut self) -> Option<Deadlines> {
        let is_killing = self.state.borrow_and_update().is_killing;
        // The check comes second, because a lost guard shows the deadlines of later memberships.
        self.deadlines.renew(|| self.guard.deadline());
        if !self.is_wanted() {
            self.deadlines.terminate = 0;
        }
        (self.guard.check().is_ok() && !is_killing).then_some(self.deadlines)
    }

    /// Returns when the deadlines may differ from `last`.
    async fn changed(&mut self, last: Option<Deadlines>) {
        let is_behind = last.is_some_and(|d| d.lease != self.state.borrow().lease);
        select! { biased;
            () = self.guard.ended(), if last.is_some_and(|d| d.terminate > 0) => {}
            _ = self.state.changed() => {}
            () = sleep(if is_behind { RENEWAL_POLL } else { IDLE_POLL }) => {}
        }
    }
}
