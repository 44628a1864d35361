//! How a node resolves host names. It keeps the last results in `hosts.json` in its data directory,
//! so that it finds its peers and brokers if it starts during a DNS outage. It uses the file at no
//! other time, because a copy of the directory would find the original cluster through it.

use crate::data_dir::write_new;
use baton_security::Resolver;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::LazyLock,
    thread,
    time::Duration,
};

const STORE_INTERVAL: Duration = Duration::from_secs(1);

/// Sets, so that round-robin DNS causes no writes.
type Hosts = BTreeMap<String, BTreeSet<IpAddr>>;

/// The resolver for peers and brokers.
pub fn shared() -> Resolver {
    static SHARED: LazyLock<Resolver> = LazyLock::new(Resolver::default);
    SHARED.clone()
}

/// Returns the shared resolver with the results in `dir`, and stores every change there. The file
/// is only a cache, so it may be missing or damaged.
pub fn stored_in(dir: &Path) -> Resolver {
    let path = dir.join("hosts.json");
    let mut stored: Hosts =
        serde_json::from_slice(&fs::read(&path).unwrap_or_default()).unwrap_or_default();
    for (host, addresses) in &stored {
        shared().restore(host, addresses.iter().map(|ip| SocketAddr::new(*ip, 0)).collect());
    }
    thread::spawn(move || {
        loop {
            thread::sleep(STORE_INTERVAL);
            let results = shared().results().into_iter();
            let hosts: Hosts = results
                .map(|(host, all)| (host, all.iter().map(SocketAddr::ip).collect()))
                .collect();
            if hosts != stored
                && let Ok(text) = serde_json::to_vec_pretty(&hosts)
                && write_new(&path, &text, 0o644).is_ok()
            {
                stored = hosts;
            }
        }
    });
    shared()
}

/// Limits the lookup of host names to `/etc/hosts` and DNS, which a static glibc has built in. It
/// would otherwise load the modules that `/etc/nsswitch.conf` names, and crash in `myhostname`, which
/// Fedora lists before DNS. Call this before any other thread starts.
pub fn configure() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        // SAFETY: both are C strings, which the call only reads. After an error nothing has changed.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
