//! Reserves TCP ports for servers that bind them later, or again after a restart.
//!
//! Ports come in blocks. A UDP socket on a block's first port is its lock: it works across
//! processes, users and languages, and the kernel releases it when its process is killed.

use std::{
    cell::RefCell,
    hash::{BuildHasher, RandomState},
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
};

/// Below the ports of `baton dev` and those of outgoing connections.
const PORTS: Range<u16> = 10_000..16_992;
const BLOCK: u16 = 16;

thread_local! {
    static LOCKS: RefCell<Vec<UdpSocket>> = const { RefCell::new(Vec::new()) };
}

/// Reserves `count` consecutive ports on loopback until the calling thread exits. Every test runs
/// in its own thread.
pub fn reserve_ports(count: u16) -> Range<u16> {
    let mut starts: Vec<u16> = (PORTS.start..=PORTS.end - count).step_by(BLOCK.into()).collect();
    // A block that was just released is rarely reused, so stray clients reach no other test.
    let random = RandomState::new().hash_one(count) as usize % starts.len();
    starts.rotate_left(random);
    let free = starts.into_iter().map(|first| first..first + count).find(try_reserve);
    free.unwrap_or_else(|| panic!("no {count} consecutive ports are free in {PORTS:?}"))
}

/// Reserves one port, and returns it as `127.0.0.1:PORT`.
pub fn reserve_address() -> String {
    format!("127.0.0.1:{}", reserve_ports(1).start)
}

fn try_reserve(ports: &Range<u16>) -> bool {
    let lock = |port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port));
    let locks: Result<Vec<_>, _> = ports.clone().step_by(BLOCK.into()).map(lock).collect();
    let Ok(locks) = locks else { return false };
    let is_free = ports.clone().all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok());
    if is_free {
        LOCKS.with_borrow_mut(|held| held.extend(locks));
    }
    is_free
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_are_not_reserved_again() {
        let ports = reserve_ports(BLOCK + 1);
        for first in [ports.start, ports.end - 1] {
            assert!(!std::thread::spawn(move || try_reserve(&(first..first + 1))).join().unwrap());
        }
    }

    #[test]
    fn a_port_in_use_is_not_reserved() {
        let ports = reserve_ports(2);
        let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, ports.end - 1)).unwrap();
        LOCKS.take();
        assert!(!try_reserve(&ports));
    }
}
