//! Tells a temporary node's crash, which is a violation, from an exit that this machine has caused.

use crate::{
    child::{describe_exit, tail},
    dev::node::Node,
};
use baton_verdict::{InvariantViolation, seconds};
use std::{io, net::TcpListener, os::unix::process::ExitStatusExt, process::ExitStatus};

/// The errors of a machine that lacks a resource or a permission, or whose disk fails.
const LOCAL_ERRORS: [i32; 9] = [
    libc::EACCES,
    libc::EAGAIN,
    libc::EDQUOT,
    libc::EIO,
    libc::EMFILE,
    libc::ENFILE,
    libc::ENOMEM,
    libc::ENOSPC,
    libc::EROFS,
];

/// Why the node has exited, unless Baton is at fault. A node that refuses its own data after a kill
/// also fails to start, so a failed start does not suffice.
pub fn local_cause(node: &Node, status: ExitStatus) -> Option<String> {
    if status.success() || status.signal() == Some(libc::SIGKILL) {
        return Some("another process stopped it".into());
    }
    let options = node.command.windows(2).filter(|pair| pair[0] == "--http" || pair[0] == "--peer");
    for address in options.map(|pair| &pair[1]) {
        if let Err(error) = TcpListener::bind(address) {
            return Some(format!("it cannot listen on {address}: {error}"));
        }
    }
    // A panic's message is the last line but one.
    let log = tail(&node.log);
    let mut errors =
        LOCAL_ERRORS.iter().map(|code| io::Error::from_raw_os_error(*code).to_string());
    errors.find(|error| log.lines().rev().take(2).any(|line| line.contains(error)))
}

pub fn crash(node: u64, status: ExitStatus, at: u64) -> InvariantViolation {
    let details = format!(
        "node {node} {} at {}, although the test had not stopped it",
        describe_exit(status),
        seconds(at)
    );
    InvariantViolation { invariant: "panic", details }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::{node::nodes, ports::Ports};
    use baton_process_tests::launcher::TempDir;
    use baton_testkit::eventually;
    use std::fs;

    #[test]
    fn only_a_cause_on_this_machine_excuses_an_exit() {
        let dir = TempDir::new("stress-exit");
        let ports = Ports::pick(1).unwrap();
        let node = nodes(&dir, &ports).unwrap().remove(0);
        let cause = |log: &str| {
            fs::write(&node.log, log).unwrap();
            local_cause(&node, ExitStatus::from_raw(1 << 8))
        };
        // A process that another test is starting can hold a copy of a listener for a moment.
        let full = io::Error::from_raw_os_error(libc::ENOSPC).to_string();
        eventually("a full disk is local", || {
            cause(&format!("baton: cannot write: {full}\n")).as_ref() == Some(&full)
        });
        eventually("a damaged log is not", || {
            cause(&format!("{full}\nstarting\nbaton: the log is damaged\n")).is_none()
        });
        for address in [ports.http[0].clone(), format!("127.0.0.1:{}", ports.peers[0])] {
            let _taken = eventually("the port is free", || TcpListener::bind(&address).ok());
            eventually("the port is named", || cause("").is_some_and(|why| why.contains(&address)));
        }
    }
}
