//! A child made by `fork` closes the connections of the lease thread. Otherwise they would stay open
//! after a crash of its parent, and the coordinator would not notice the crash. Programs that are
//! spawned inherit none, because all sockets are close-on-exec.

use std::{
    cell::Cell,
    collections::BTreeMap,
    os::fd::{AsRawFd, RawFd},
    sync::{Mutex, Once, PoisonError},
};

/// The inode of each socket. It shows whether the descriptor has been closed and reused.
static SOCKETS: Mutex<BTreeMap<RawFd, libc::ino_t>> = Mutex::new(BTreeMap::new());

thread_local!(static IS_WATCHED: Cell<bool> = const { Cell::new(false) });

/// Children close the connections that this thread opens.
pub(crate) fn watch_this_thread() {
    static INSTALL: Once = Once::new();
    // SAFETY: the handler neither waits nor allocates, and its calls are async-signal-safe.
    INSTALL.call_once(|| unsafe {
        libc::pthread_atfork(None, None, Some(close_sockets));
    });
    IS_WATCHED.set(true);
}

pub(crate) fn note_connection(socket: &impl AsRawFd) {
    let fd = socket.as_raw_fd();
    if let Some(inode) = socket_inode(fd).filter(|_| IS_WATCHED.get()) {
        SOCKETS.lock().unwrap_or_else(PoisonError::into_inner).insert(fd, inode);
    }
}

fn socket_inode(fd: RawFd) -> Option<libc::ino_t> {
    // SAFETY: zero is a valid value of this C struct, and the call only writes to it.
    let mut status: libc::stat = unsafe { std::mem::zeroed() };
    let is_open = unsafe { libc::fstat(fd, &mut status) } == 0;
    (is_open && status.st_mode & libc::S_IFMT == libc::S_IFSOCK).then_some(status.st_ino)
}

extern "C" fn close_sockets() {
    // The thread that holds the lock does not exist in the child.
    let Ok(sockets) = SOCKETS.try_lock() else { return };
    for (fd, _) in sockets.iter().filter(|(fd, inode)| socket_inode(**fd) == Some(**inode)) {
        // SAFETY: the owner of the descriptor is the lease thread, which the child does not have.
        unsafe { libc::close(*fd) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;

    #[test]
    fn a_child_closes_only_the_noted_sockets() {
        let (noted, other) = UnixStream::pair().unwrap();
        watch_this_thread();
        note_connection(&noted);
        let is_open = |socket: &UnixStream| socket_inode(socket.as_raw_fd()).is_some();
        let mut status = -1;
        // SAFETY: the child makes only async-signal-safe calls.
        unsafe {
            match libc::fork() {
                0 => libc::_exit((is_open(&noted) || !is_open(&other)).into()),
                child => libc::waitpid(child, &mut status, 0),
            };
        }
        assert_eq!((status, is_open(&noted)), (0, true));
    }
}
