//! The memory, disk space, cores and open files that the operating system allows this process.

use baton_node::Usage;
use mimalloc::sys::{mi_option_allow_thp, mi_option_purge_delay};
use std::{
    cell::Cell,
    ffi::c_long,
    fs,
    path::Path,
    time::{Duration, Instant},
};

/// Open files of a node besides its clients' connections: log, checkpoints, peers, health checks.
const OTHER_FILES: u64 = 1_000;
/// With fewer connections, the limit of open files is worth a warning.
const FEW_CONNECTIONS: usize = 4_000;

/// Raises the limit of open files as far as allowed. Returns the numbers of HTTP and of Kafka
/// connections that it permits: without them, connections would take the files that the log needs.
/// `wanted` is the setting for HTTP connections.
pub fn connection_limits(wanted: Option<usize>, has_gateway: bool) -> (usize, usize) {
    let mut files = libc::rlimit { rlim_cur: u64::MAX, rlim_max: u64::MAX };
    // SAFETY: both calls only access the struct, which lives longer.
    let open_files = unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &mut files);
        let raised = libc::rlimit { rlim_cur: files.rlim_max, ..files };
        let is_raised = libc::setrlimit(libc::RLIMIT_NOFILE, &raised) == 0;
        if is_raised { files.rlim_max } else { files.rlim_cur }
    };
    let (http, kafka) = share_files(open_files, wanted, has_gateway);
    if http < wanted.unwrap_or(FEW_CONNECTIONS) {
        tracing::warn!(
            open_files,
            connections = http,
            kafka_connections = has_gateway.then_some(kafka),
            "the open file limit reduces the number of connections: raise it, for example with \
             LimitNOFILE in the systemd unit"
        );
    }
    (http, kafka)
}

fn share_files(open_files: u64, wanted: Option<usize>, has_gateway: bool) -> (usize, usize) {
    let files = open_files.saturating_sub(OTHER_FILES).max(open_files / 4);
    let files = usize::try_from(files).unwrap_or(usize::MAX);
    let share = match (has_gateway, wanted) {
        (false, _) => files,
        (true, Some(_)) => files / 4 * 3,
        (true, None) => files / 4,
    };
    let http = wanted.unwrap_or(baton_api::CONNECTIONS_MAX).min(share);
    // A Kafka client has a second connection, to the upstream.
    (http, baton_kafka::CONNECTIONS_MAX.min((files - http) / 2))
}

/// The memory of the machine in bytes, or the lower limit of the container or systemd unit.
pub fn memory() -> u64 {
    // SAFETY: the calls only read settings of the system.
    let [pages, size] =
        [libc::_SC_PHYS_PAGES, libc::_SC_PAGESIZE].map(|n| unsafe { libc::sysconf(n) });
    let machine = u64::try_from(pages).map_or(u64::MAX, |pages| pages * size as u64);
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    cgroup_limit(Path::new("/sys/fs/cgroup"), &groups).map_or(machine, |limit| limit.min(machine))
}

/// The resident memory of this process in bytes.
pub fn resident_memory() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<u64>().ok()? << 10)
}

/// The usage of the file system that contains `path`. As in `df`, reserved blocks do not count.
pub fn disk_usage(path: &Path) -> Option<Usage> {
    let stat = rustix::fs::statvfs(path).ok()?;
    let used_bytes = (stat.f_blocks - stat.f_bfree) * stat.f_frsize;
    Some(Usage { used_bytes, total_bytes: used_bytes + stat.f_bavail * stat.f_frsize })
}

/// The lowest memory limit of the control groups of this process and of their parents. In a
/// container the root is its own group.
fn cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => (root.to_path_buf(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let read = |group: &Path| fs::read_to_string(root.join(group).join(file)).ok();
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        // Without a limit the file says "max".
        groups.filter_map(|group| read(group)?.trim().parse().ok()).min()
    };
    groups.lines().filter_map(limit).min()
}

/// How long freed memory stays resident. With mimalloc's default of a second, a series of large
/// reads more than doubles a node's peak.
const PURGE_DELAY_MS: c_long = 10;

/// The runtime of a node. A long step of one shard occupies a thread and can block a second one on
/// the shard's lock, so a small machine gets more threads than it has cores.
pub fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    const THREADS_MIN: usize = 4;
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if cores < THREADS_MIN && std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(THREADS_MIN);
    }
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS);
    // The process has no huge pages. Unless it is told so, mimalloc frees only whole ones.
    mimalloc::option_set_enabled(mi_option_allow_thp, false);
    builder.on_thread_park(release_free_memory).enable_all().build()
}

/// Returns this thread's unused memory to the system, at most every two seconds. mimalloc does that
/// only while it allocates, so an idle node would stay at its peak from the last rebalance.
fn release_free_memory() {
    thread_local! { static RELEASED: Cell<Instant> = Cell::new(Instant::now()); }
    if RELEASED.get().elapsed() >= Duration::from_secs(2) {
        RELEASED.set(Instant::now());
        mimalloc::collect(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_the_log() {
        assert_eq!(share_files(81_000, None, true), (20_000, 20_000));
        assert_eq!(share_files(65_536, None, true), (16_134, 20_000));
        assert_eq!(share_files(4_096, None, true), (774, 1_161));
        assert_eq!([4_096, 256].map(|files| share_files(files, None, false).0), [3_096, 64]);
    }

    #[test]
    fn the_setting_for_connections_counts_as_far_as_there_are_files() {
        assert_eq!(share_files(65_536, Some(5), false).0, 5);
        assert_eq!(share_files(65_536, Some(50_000), false).0, 50_000);
        assert_eq!(share_files(65_536, Some(100_000), false).0, 64_536);
        assert_eq!(share_files(65_536, Some(100_000), true), (48_402, 8_067));
    }

    #[test]
    fn the_lowest_limit_of_the_control_groups_counts() {
        let root = std::env::temp_dir().join(format!("baton-cgroup-{}", std::process::id()));
        for (file, limit) in [
            ("system.slice/memory.max", "2000\n"),
            ("system.slice/baton.service/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "1000\n"),
        ] {
            fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
            fs::write(root.join(file), limit).unwrap();
        }
        assert_eq!(cgroup_limit(&root, "0::/system.slice/baton.service\n"), Some(2_000));
        assert_eq!(cgroup_limit(&root, "5:cpu,cpuacct:/x\n4:memory:/docker/1f\n"), Some(1_000));
        assert_eq!(cgroup_limit(&root, "0::/\n"), None);
        fs::remove_dir_all(root).unwrap();
        assert!(memory() > 1 << 20);
    }
}
