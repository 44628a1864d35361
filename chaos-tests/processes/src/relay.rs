//! A TCP proxy between one worker and the nodes, which can cut the worker off.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

pub(crate) struct Relay {
    /// One for each node.
    addresses: Vec<SocketAddr>,
    shared: Shared,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The worker's side of each connection, by its port.
    open: BTreeMap<(u16, u16), TcpStream>,
    cut_until: Option<Instant>,
    has_ended: bool,
    member_ids: BTreeSet<String>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Relay {
    pub fn start(nodes: &[String]) -> Relay {
        let shared = Shared::default();
        let listen = |node: &String| {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            let address = listener.local_addr().expect("it is bound");
            let (node, shared) = (node.clone(), shared.clone());
            thread::spawn(move || {
                for worker in listener.incoming().flatten().take_while(|_| !shared.lock().has_ended)
                {
                    let (node, shared) = (node.clone(), shared.clone());
                    thread::spawn(move || serve(&worker, &node, &shared));
                }
            });
            address
        };
        Relay { addresses: nodes.iter().map(listen).collect(), shared }
    }

    /// The value of the worker's `--servers`.
    pub fn servers(&self) -> String {
        self.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    /// Closes all connections, and new ones for this time.
    pub fn cut(&self, time: Duration) {
        let mut state = self.shared.lock();
        state.cut_until = Some(Instant::now() + time);
        for stream in state.open.values() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// The member ids in the requests that have passed.
    pub fn member_ids(&self) -> BTreeSet<String> {
        self.shared.lock().member_ids.clone()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.lock().has_ended = true;
        // A connection wakes the thread of a listener.
        self.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
    }
}

fn serve(worker: &TcpStream, node: &str, shared: &Shared) -> std::io::Result<()> {
    let ports = (worker.local_addr()?.port(), worker.peer_addr()?.port());
    let node = TcpStream::connect(node)?;
    let mut state = shared.lock();
    if state.cut_until.is_some_and(|until| Instant::now() < until) {
        return Ok(());
    }
    state.open.insert(ports, worker.try_clone()?);
    drop(state);
    thread::scope(|scope| {
        scope.spawn(|| copy(&node, worker, hide_leader));
        copy(worker, &node, |bytes| shared.lock().member_ids.extend(member_id(bytes)));
    });
    shared.lock().open.remove(&ports);
    Ok(())
}

/// Copies until one side closes, then closes both.
fn copy(mut from: &TcpStream, mut to: &TcpStream, inspect: impl Fn(&mut [u8])) {
    let _ = to.set_nodelay(true);
    let mut buffer = [0; 16_384];
    while let Ok(n @ 1..) = from.read(&mut buffer) {
        inspect(&mut buffer[..n]);
        if to.write_all(&buffer[..n]).is_err() {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}

/// Otherwise the worker would go to the leader directly.
fn hide_leader(response: &mut [u8]) {
    const HEADER: &[u8] = b"\r\nx-baton-leader:";
    if let Some(at) = response.windows(HEADER.len()).position(|bytes| bytes == HEADER) {
        response[at..][..HEADER.len()].copy_from_slice(b"\r\nx-baton-hidden:");
    }
}

fn member_id(request: &[u8]) -> Option<String> {
    let (_, rest) = std::str::from_utf8(request).ok()?.split_once("/members/")?;
    Some(rest.split_once("/heartbeat ")?.0.into())
}
