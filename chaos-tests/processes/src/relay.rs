//! A TCP proxy between one worker and the nodes. It can cut the worker off, or hold a request back.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

pub struct Relay {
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
    hold: Option<Hold>,
    /// The node and the bytes of the request that is held back.
    held: Option<(String, Vec<u8>)>,
}

struct Hold {
    /// Selects a request by its first line.
    selects: fn(&str) -> bool,
    /// Whether all later connections fail.
    cuts: bool,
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

    /// Keeps the next selected request that is not a read, and never answers it. With `cuts`, its
    /// connection closes at once, and all later ones fail.
    pub fn hold(&self, selects: fn(&str) -> bool, cuts: bool) {
        self.shared.lock().hold = Some(Hold { selects, cuts });
    }

    pub fn holds_request(&self) -> bool {
        self.shared.lock().held.is_some()
    }

    /// Sends the held request to its node, and returns the status of the response.
    pub fn deliver_held(&self) -> u16 {
        let (node, request) = self.shared.lock().held.clone().expect("a request is held");
        let mut stream = TcpStream::connect(node).expect("the node runs");
        stream.write_all(&request).expect("the node reads");
        let mut line = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut line).expect("the node responds");
        String::from_utf8_lossy(&line["HTTP/1.1 ".len()..]).parse().expect("a status")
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

fn serve(worker: &TcpStream, address: &str, shared: &Shared) -> std::io::Result<()> {
    let ports = (worker.local_addr()?.port(), worker.peer_addr()?.port());
    let node = TcpStream::connect(address)?;
    let mut state = shared.lock();
    if state.cut_until.is_some_and(|until| Instant::now() < until) {
        return Ok(());
    }
    state.open.insert(ports, worker.try_clone()?);
    drop(state);
    thread::scope(|scope| {
        scope.spawn(|| {
            copy(&node, worker, |bytes| {
                hide_leader(bytes);
                true
            })
        });
        copy(worker, &node, |bytes| {
            shared.lock().member_ids.extend(member_id(bytes));
            !hold_back(worker, address, bytes, shared)
        });
    });
    shared.lock().open.remove(&ports);
    Ok(())
}

/// Keeps the request that begins with these bytes, if it is the one to hold. Returns whether it is.
fn hold_back(mut worker: &TcpStream, node: &str, start: &[u8], shared: &Shared) -> bool {
    let text = String::from_utf8_lossy(start);
    let line = text.lines().next().unwrap_or_default();
    let is_change = line.ends_with(" HTTP/1.1") && !line.starts_with("GET ");
    let mut state = shared.lock();
    let Some(hold) = state.hold.take_if(|hold| is_change && (hold.selects)(line)) else {
        return false;
    };
    // A small request arrives in one piece.
    state.held = Some((node.into(), start.into()));
    if hold.cuts {
        state.cut_until = Some(Instant::now() + Duration::from_secs(3_600));
        state.open.values().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
    }
    drop(state);
    let _ = worker.read_to_end(&mut Vec::new());
    true
}

/// Copies until one side closes or `passes` returns false, then closes both.
fn copy(mut from: &TcpStream, mut to: &TcpStream, passes: impl Fn(&mut [u8]) -> bool) {
    let _ = to.set_nodelay(true);
    let mut buffer = [0; 16_384];
    while let Ok(n @ 1..) = from.read(&mut buffer) {
        if !passes(&mut buffer[..n]) || to.write_all(&buffer[..n]).is_err() {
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
