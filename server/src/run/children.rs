//! The supervisor's children: keepers, and the orphans that it adopts.
//!
//! Only the main thread starts, signals and reaps them. So it never mistakes a new keeper for an
//! orphan, and never signals a process id that may have been reused.

use super::{
    sys::{self, Pid, Signal},
    tree,
};
use std::{
    collections::{HashMap, HashSet},
    io,
    process::{Command, ExitStatus},
};
use tokio::sync::oneshot;

struct Keeper {
    key: String,
    gone: oneshot::Sender<ExitStatus>,
}

#[derive(Default)]
pub struct Children {
    is_subreaper: bool,
    running: HashMap<Pid, Keeper>,
    /// Keepers that died without cleaning up. They count as gone once no orphan is left.
    dead: Vec<(Keeper, ExitStatus)>,
    /// The keys of all these keepers.
    keys: HashSet<String>,
    /// Children from before `exec baton run`, such as an entry point's log forwarder.
    inherited: HashSet<Pid>,
}

impl Children {
    pub fn new(is_subreaper: bool) -> io::Result<Children> {
        let mut children = Children { is_subreaper, ..Children::default() };
        if is_subreaper {
            sys::become_subreaper()?;
            children.inherited.extend(sys::list_children()?);
        }
        Ok(children)
    }

    /// Starts a keeper. The receiver gets its status when all the key's processes are gone.
    pub fn spawn(
        &mut self,
        key: &str,
        command: Command,
    ) -> io::Result<(Pid, oneshot::Receiver<ExitStatus>)> {
        // The library cancels a handler that does not return after a loss.
        if self.keys.contains(key) {
            return Err(io::Error::other("a process from an earlier start has survived SIGKILL"));
        }
        let (pid, (gone, status)) = (sys::spawn_keeper(command)?, oneshot::channel());
        self.keys.insert(key.into());
        self.running.insert(pid, Keeper { key: key.into(), gone });
        Ok((pid, status))
    }

    /// Lets a keeper continue if something has stopped it.
    pub fn resume(&self, keeper: Pid) {
        if self.running.contains_key(&keeper) {
            sys::signal(keeper, Signal::CONT);
        }
    }

    /// Sends a signal to every keeper, which passes it on to its command.
    pub fn forward(&self, signal: Signal) {
        self.running.keys().for_each(|keeper| sys::signal(*keeper, signal));
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Reaps the children that have exited, and kills the orphans if a keeper has died. Returns
    /// whether orphans are still being killed.
    pub fn reap(&mut self) -> bool {
        let mut gone = Vec::new();
        sys::reap(|pid, status| match self.running.remove(&pid) {
            Some(keeper) if status.success() || !self.is_subreaper => gone.push((keeper, status)),
            Some(keeper) => self.dead.push((keeper, status)),
            None => _ = self.inherited.remove(&pid),
        });
        if !self.dead.is_empty() && self.kill_orphans().is_ok_and(|count| count == 0) {
            gone.append(&mut self.dead);
        }
        for (keeper, status) in gone {
            self.keys.remove(&keeper.key);
            let _ = keeper.gone.send(status);
        }
        !self.dead.is_empty()
    }

    /// The kernel does not record where an orphan came from, so this kills all of them.
    fn kill_orphans(&self) -> io::Result<usize> {
        let mut orphans = sys::list_children()?;
        orphans.retain(|pid| !self.running.contains_key(pid) && !self.inherited.contains(pid));
        orphans.iter().for_each(|pid| tree::kill(*pid));
        Ok(orphans.len())
    }
}
