//! Takes connections from the kernel's queue when thousands of clients connect at once.

use std::{io, net::SocketAddr};
use tokio::net::{TcpListener, TcpStream};

/// After this many new connections, the requests of the open ones are served. It exceeds what a lane
/// passes on, so that a burst queues in the node, which notices it, and not in the kernel.
const ACCEPTS_IN_A_ROW: u64 = 128;

#[derive(Default)]
pub(super) struct Backlog {
    accepted: u64,
}

impl Backlog {
    /// The next connection whose client still waits. Cancel-safe.
    pub(super) async fn accept(
        &mut self,
        listener: &TcpListener,
    ) -> io::Result<(TcpStream, SocketAddr)> {
        if self.accepted == ACCEPTS_IN_A_ROW {
            self.accepted = 0;
            tokio::task::yield_now().await;
        }
        loop {
            let (stream, client) = listener.accept().await?;
            if !is_abandoned(&stream) {
                self.accepted += 1;
                return Ok((stream, client));
            }
        }
    }
}

/// Whether the client has closed the connection, and its request has waited for a second. Serving
/// such requests would keep the queue so long that their retries time out too.
///
/// A client that only closes its sending side, as `nc` does, is accepted sooner.
#[cfg(all(target_os = "linux", not(madsim)))]
fn is_abandoned(stream: &TcpStream) -> bool {
    use std::os::fd::AsRawFd;
    const CLOSE_WAIT: u8 = 8;
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the struct has only integers, and the call writes at most `length` bytes to it.
    let info = unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let to = (&raw mut info).cast();
        libc::getsockopt(stream.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, to, &mut length);
        info
    };
    info.tcpi_state == CLOSE_WAIT && info.tcpi_last_data_recv >= 1_000
}

#[cfg(not(all(target_os = "linux", not(madsim))))]
fn is_abandoned(_: &TcpStream) -> bool {
    false
}

#[cfg(all(test, target_os = "linux", not(madsim)))]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn a_client_that_gave_up_in_the_queue_is_skipped() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut clients = Vec::new();
        for _ in 0..2 {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(b"GET /healthz HTTP/1.1\r\n\r\n").await.unwrap();
            clients.push(client);
        }
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        clients[0].shutdown().await.unwrap();
        let (_, accepted) = Backlog::default().accept(&listener).await.unwrap();
        assert_eq!(accepted, clients[1].local_addr().unwrap());
    }
}
