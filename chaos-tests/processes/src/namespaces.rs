//! A separate network for the nodes of a run: a namespace for each node and one for the workers,
//! connected by a bridge. Routes that drop packets disconnect nodes. Needs root and `ip`.
//! [`Network`] removes everything on drop.

use std::{fs::File, io, os::fd::AsRawFd, path::Path, process::Command};

/// These addresses exist only inside the namespaces.
const PREFIX: &str = "10.77.0";

/// The namespaces `TAG-hub` and `TAG-1` to `TAG-3`.
pub struct Network {
    tag: String,
}

/// The address of node `n`, or of the hub for 254.
pub fn address(n: usize) -> String {
    format!("{PREFIX}.{n}")
}
pub const HUB: usize = 254;

pub(crate) fn ip(args: &str) -> io::Result<()> {
    let out = Command::new("ip").args(args.split(' ')).output()?;
    if out.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("ip {args}: {}", String::from_utf8_lossy(&out.stderr).trim())))
    }
}

impl Network {
    /// Creates the namespaces. Fails if this machine does not permit it.
    pub fn create(tag: &str) -> io::Result<Network> {
        let net = Network { tag: tag.into() };
        let hub = net.name(HUB);
        ip(&format!("netns add {hub}"))?;
        for command in ["link set lo up", "link add br0 type bridge", "link set br0 up"] {
            ip(&format!("-n {hub} {command}"))?;
        }
        ip(&format!("-n {hub} addr add {}/24 dev br0", address(HUB)))?;
        for n in 1..=3 {
            let name = net.name(n);
            ip(&format!("netns add {name}"))?;
            ip(&format!("-n {name} link set lo up"))?;
            ip(&format!("-n {hub} link add v{n} type veth peer name eth0 netns {name}"))?;
            ip(&format!("-n {hub} link set v{n} master br0"))?;
            ip(&format!("-n {hub} link set v{n} up"))?;
            ip(&format!("-n {name} addr add {}/24 dev eth0", address(n)))?;
            ip(&format!("-n {name} link set eth0 up"))?;
        }
        Ok(net)
    }
    /// The network that the parent process has created.
    pub fn existing(tag: &str) -> std::mem::ManuallyDrop<Network> {
        std::mem::ManuallyDrop::new(Network { tag: tag.into() })
    }

    pub fn name(&self, n: usize) -> String {
        if n == HUB { format!("{}-hub", self.tag) } else { format!("{}-{n}", self.tag) }
    }
    /// The command prefix to run a program as node `n` or in the hub.
    pub fn exec(&self, n: usize) -> Vec<String> {
        ["ip", "netns", "exec", &self.name(n)].map(String::from).to_vec()
    }
    /// Moves the calling thread into the hub, with the threads and processes that it starts later.
    pub fn enter_hub(&self) -> io::Result<()> {
        self.enter(HUB)
    }
    pub(crate) fn enter(&self, n: usize) -> io::Result<()> {
        let namespace = File::open(Path::new("/var/run/netns").join(self.name(n)))?;
        // SAFETY: the call only reads an open file descriptor.
        match unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
    /// Gives the hub the address of `n` too, so that one of its services can be disconnected alone.
    pub fn add_hub_address(&self, n: usize) -> io::Result<()> {
        ip(&format!("-n {} addr add {}/24 dev br0", self.name(HUB), address(n)))
    }
    /// Drops all packets from `from` to `to`, but not in the other direction.
    pub fn disconnect(&self, from: usize, to: usize) -> io::Result<()> {
        ip(&format!("-n {} route replace blackhole {}/32", self.name(from), address(to)))
    }
    pub fn reconnect(&self, from: usize, to: usize) -> io::Result<()> {
        ip(&format!("-n {} route del blackhole {}/32", self.name(from), address(to)))
    }
    /// Whether this machine permits namespaces.
    pub fn possible() -> bool {
        Path::new("/proc/self/ns/net").exists()
            && Network::create(&format!("bt{}", std::process::id())).is_ok()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for n in [1, 2, 3, HUB] {
            // Namespaces that were never created cannot be removed.
            let _ = ip(&format!("netns del {}", self.name(n)));
        }
    }
}
