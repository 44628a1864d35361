//! SIGTERM and Ctrl-C, for as long as a worker runs.
//!
//! tokio never removes a signal handler, so the process would ignore both signals after `run` has
//! returned. This handler calls the one that it replaces, and the last listener restores that one.

use libc::{SA_RESTART, SA_SIGINFO, SIG_DFL, SIG_IGN, SIGINT, SIGTERM, c_int, c_void, siginfo_t};
use std::{
    io::{self, Read},
    os::{fd::AsRawFd, unix::net::UnixStream},
    ptr,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicI32, AtomicU32, AtomicUsize, Ordering::SeqCst},
    },
};

const SIGNALS: [c_int; 2] = [SIGINT, SIGTERM];

static LISTENERS: AtomicUsize = AtomicUsize::new(0);
/// Whether a signal has arrived since the first of the present listeners began.
static IS_STOPPING: AtomicBool = AtomicBool::new(false);
/// The process that listens. Its children inherit the handler.
static PROCESS: AtomicU32 = AtomicU32::new(0);
/// The socket that the handler writes to.
static WAKE: AtomicI32 = AtomicI32::new(-1);
/// The replaced handler of each signal, and whether it takes three arguments.
static REPLACED: [(AtomicUsize, AtomicBool); 2] =
    [const { (AtomicUsize::new(SIG_DFL), AtomicBool::new(false)) }; 2];
static INSTALLED: Mutex<Installed> = Mutex::new(Installed { sockets: None, replaced: [None; 2] });

struct Installed {
    /// The ends for reading and for writing. They stay open, because a handler may be running.
    sockets: Option<(UnixStream, UnixStream)>,
    /// What to restore for each signal. None if the handler is not installed.
    replaced: [Option<libc::sigaction>; 2],
}

/// Listens until it is dropped.
pub(crate) struct StopSignal(UnixStream);

impl StopSignal {
    pub fn listen() -> io::Result<StopSignal> {
        let mut installed = INSTALLED.lock().unwrap_or_else(PoisonError::into_inner);
        let Installed { sockets, replaced } = &mut *installed;
        let (reader, writer) = match sockets {
            Some(sockets) if PROCESS.load(SeqCst) == std::process::id() => sockets,
            _ => sockets.insert(UnixStream::pair()?),
        };
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        let own_reader = reader.try_clone()?;
        WAKE.store(writer.as_raw_fd(), SeqCst);
        PROCESS.store(std::process::id(), SeqCst);
        if LISTENERS.load(SeqCst) == 0 {
            while reader.read(&mut [0; 64]).is_ok_and(|n| n > 0) {}
            IS_STOPPING.store(false, SeqCst);
        }
        LISTENERS.fetch_add(1, SeqCst);
        for (i, replaced) in replaced.iter_mut().enumerate() {
            replaced.get_or_insert_with(|| install(i));
        }
        Ok(StopSignal(own_reader))
    }

    /// Returns when the process is asked to stop. Nobody reads the byte, so every listener wakes.
    pub async fn received(&self) -> io::Result<()> {
        let socket = tokio::net::UnixStream::from_std(self.0.try_clone()?)?;
        while !IS_STOPPING.load(SeqCst) {
            socket.readable().await?;
            let not_ready = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
            let _ = socket.try_io(tokio::io::Interest::READABLE, not_ready);
        }
        Ok(())
    }
}

impl Drop for StopSignal {
    fn drop(&mut self) {
        let mut installed = INSTALLED.lock().unwrap_or_else(PoisonError::into_inner);
        if LISTENERS.fetch_sub(1, SeqCst) > 1 {
            return;
        }
        for (signal, replaced) in SIGNALS.into_iter().zip(&mut installed.replaced) {
            // A handler that the program has installed meanwhile stays, and may call this one.
            if action_of(signal).sa_sigaction == handle as Handler as usize
                && let Some(action) = replaced.take()
            {
                // SAFETY: the action is the one that the process had before.
                unsafe { libc::sigaction(signal, &action, ptr::null_mut()) };
            }
        }
    }
}

type Handler = extern "C" fn(c_int, *mut siginfo_t, *mut c_void);

fn action_of(signal: c_int) -> libc::sigaction {
    // SAFETY: zero is a valid value of this C struct, and the call only writes to it.
    unsafe {
        let mut action = std::mem::zeroed();
        libc::sigaction(signal, ptr::null(), &mut action);
        action
    }
}

/// Installs the handler for `SIGNALS[i]`. Returns the action that it replaces.
fn install(i: usize) -> libc::sigaction {
    let replaced = action_of(SIGNALS[i]);
    REPLACED[i].0.store(replaced.sa_sigaction, SeqCst);
    REPLACED[i].1.store(replaced.sa_flags & SA_SIGINFO != 0, SeqCst);
    let mut action = replaced;
    action.sa_sigaction = handle as Handler as usize;
    action.sa_flags = SA_SIGINFO | SA_RESTART;
    // SAFETY: `handle` has the signature that SA_SIGINFO requires, and is async-signal-safe.
    unsafe { libc::sigaction(SIGNALS[i], &action, ptr::null_mut()) };
    replaced
}

extern "C" fn handle(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    let (replaced, takes_info) = &REPLACED[usize::from(signal == SIGTERM)];
    let replaced = replaced.load(SeqCst);
    let is_child = PROCESS.load(SeqCst) != std::process::id();
    let listens = !is_child && LISTENERS.load(SeqCst) > 0;
    let is_repeated = listens && IS_STOPPING.swap(true, SeqCst);
    // SAFETY: `signal`, `raise` and `write` are async-signal-safe. The write of one byte to an empty
    // socket succeeds, so it leaves errno alone. `replaced` is called as it was registered.
    unsafe {
        if (is_repeated && signal == SIGINT) || (is_child && replaced == SIG_DFL) {
            libc::signal(signal, SIG_DFL);
            libc::raise(signal);
        } else if listens && !is_repeated {
            libc::write(WAKE.load(SeqCst), b"!".as_ptr().cast(), 1);
        }
        match replaced {
            SIG_DFL | SIG_IGN => {}
            _ if takes_info.load(SeqCst) => {
                std::mem::transmute::<usize, Handler>(replaced)(signal, info, context)
            }
            _ => std::mem::transmute::<usize, extern "C" fn(c_int)>(replaced)(signal),
        }
    }
}
