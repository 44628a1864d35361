//! A TCP proxy between clients and Baton, which can restart and lose its network.

use anyhow::Result;
use std::{
    io::{Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
    thread,
    time::Duration,
};

/// The address of the proxy. Each of its ports leads to the same one at 127.0.0.1.
pub const HOST: &str = "127.0.0.2";
const POLL: Duration = Duration::from_millis(10);

/// Its threads end with the process.
#[derive(Default)]
pub struct Proxy {
    state: Mutex<State>,
    /// Locked for writing while nothing passes.
    path: RwLock<()>,
}

#[derive(Default)]
struct State {
    is_down: bool,
    streams: Vec<Arc<TcpStream>>,
}

impl Proxy {
    pub fn start(ports: impl Iterator<Item = u16>) -> Result<Arc<Self>> {
        let proxy = Arc::new(Self::default());
        for port in ports {
            let (listener, proxy) = (TcpListener::bind((HOST, port))?, proxy.clone());
            thread::spawn(move || proxy.accept(listener, port).expect("the port stays free"));
        }
        Ok(proxy)
    }

    /// Closes all connections at both ends.
    pub fn close_connections(&self) {
        for stream in self.state().streams.drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Also refuses new ones for a while.
    pub fn restart(&self, after: Duration) {
        self.state().is_down = true;
        thread::sleep(10 * POLL); // until all ports are closed
        self.close_connections();
        thread::sleep(after);
        self.state().is_down = false;
    }

    /// Passes nothing for a while, not even the end of a connection.
    pub fn break_path(&self, time: Duration) {
        let _broken = self.path.write();
        thread::sleep(time);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A proxy that is down does not listen. If a connection ends before its first response,
    /// franz-go assumes wrong settings and gives up its partitions.
    fn accept(self: &Arc<Self>, mut listener: TcpListener, port: u16) -> Result<()> {
        loop {
            listener.set_nonblocking(true)?;
            while !self.state().is_down {
                match listener.accept() {
                    Ok((client, _)) => self.serve(client, port),
                    Err(_) => thread::sleep(POLL),
                }
            }
            drop(listener);
            while self.state().is_down {
                thread::sleep(POLL);
            }
            listener = TcpListener::bind((HOST, port))?;
        }
    }

    fn serve(self: &Arc<Self>, client: TcpStream, port: u16) {
        let mut state = self.state();
        let Ok(node) = TcpStream::connect(("127.0.0.1", port)) else { return };
        let (client, node) = (Arc::new(client), Arc::new(node));
        state.streams.retain(|stream| Arc::strong_count(stream) > 1);
        for (from, to) in [(client.clone(), node.clone()), (node, client)] {
            state.streams.push(from.clone());
            let proxy = self.clone();
            thread::spawn(move || proxy.copy(&from, &to));
        }
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream) {
        let mut buffer = [0; 16 << 10];
        loop {
            let length = from.read(&mut buffer).unwrap_or(0);
            drop(self.path.read());
            if length == 0 || to.write_all(&buffer[..length]).is_err() {
                let _ = to.shutdown(Shutdown::Both);
                return;
            }
        }
    }
}
