//! Delays the packets between one node and the other nodes of a [`Network`].
//!
//! Routes lead these packets into TUN devices, and threads pass them on after the delay. Some
//! kernels lack netem, and a proxy would hide refused connections.

use crate::namespaces::{Network, address, ip};
use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read, Write},
    os::{fd::AsRawFd, unix::fs::OpenOptionsExt},
    thread,
    time::{Duration, Instant},
};

const TUN: &str = "/dev/net/tun";
const PACKET_BYTES_MAX: usize = 1_500;
/// For each direction. Beyond it, the kernel's queue fills and drops packets.
const QUEUED_MAX: usize = 10_000;

pub fn possible() -> bool {
    File::open(TUN).is_ok()
}

/// Adds `round_trip` to the node's links for the time `length`. Returns the number of delayed packets.
pub fn delay(
    net: &Network,
    node: usize,
    round_trip: Duration,
    length: Duration,
) -> io::Result<u64> {
    let mut links = Vec::new();
    for peer in (1..=3).filter(|peer| *peer != node) {
        links.push([Device::open(net, node, peer)?, Device::open(net, peer, node)?]);
    }
    let route = |verb: &str| links.iter().flatten().try_for_each(|device| device.route(verb));
    route("add")?;
    // The packets that are still on their way arrive after the routes are gone.
    let end = Instant::now() + length + round_trip;
    thread::scope(|scope| {
        let directions = links.iter().flat_map(|[near, far]| [(near, far), (far, near)]);
        let threads: Vec<_> = directions
            .map(|(from, to)| {
                scope.spawn(move || forward(&from.file, &to.file, round_trip / 2, end))
            })
            .collect();
        thread::sleep(length);
        route("del")?;
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).sum()
    })
}

fn forward(mut from: &File, mut to: &File, delay: Duration, end: Instant) -> io::Result<u64> {
    let mut queue = VecDeque::new();
    let mut buffer = [0; PACKET_BYTES_MAX];
    let mut count = 0;
    while Instant::now() < end {
        while queue.len() < QUEUED_MAX
            && let Ok(size) = from.read(&mut buffer)
        {
            queue.push_back((Instant::now() + delay, buffer[..size].to_vec()));
        }
        while let Some((_, packet)) = queue.pop_front_if(|(due, _)| *due <= Instant::now()) {
            to.write_all(&packet)?;
            // The kernel sends IPv6 packets of its own on a new device.
            count += u64::from(packet[0] >> 4 == 4);
        }
        thread::sleep(Duration::from_millis(2));
    }
    Ok(count)
}

/// A node's end of its link to a peer. Closing the file removes the device and its route.
struct Device {
    file: File,
    namespace: String,
    route: String,
}

impl Device {
    fn open(net: &Network, node: usize, peer: usize) -> io::Result<Device> {
        let name = format!("slow{peer}");
        // A device belongs to the namespace of the thread that creates it.
        let create = || net.enter(node).and_then(|()| create_tun(&name));
        let file = thread::scope(|scope| scope.spawn(create).join().expect("it does not panic"))?;
        let namespace = net.name(node);
        ip(&format!("-n {namespace} addr add {}/32 dev {name}", address(node)))?;
        ip(&format!("-n {namespace} link set {name} up"))?;
        Ok(Device { file, namespace, route: format!("{}/32 dev {name}", address(peer)) })
    }

    fn route(&self, verb: &str) -> io::Result<()> {
        ip(&format!("-n {} route {verb} {}", self.namespace, self.route))
    }
}

fn create_tun(name: &str) -> io::Result<File> {
    let file = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(TUN)?;
    // SAFETY: zeros are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the call accesses only `request`.
    match unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &mut request) } {
        0 => Ok(file),
        _ => Err(io::Error::last_os_error()),
    }
}
