//! The memory and the open files that the operating system allows this process.

use std::{fs, path::Path};

/// Open files of a node besides its HTTP connections: log, checkpoints, peers, health checks.
const OTHER_FILES: u64 = 1_000;

/// Raises the limit of open files as far as allowed. Returns the number of HTTP connections that it
/// permits: without this limit, connections would take the files that the node needs.
pub fn connection_limit() -> usize {
    let mut files = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls only access the struct, which lives longer.
    let limit = unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, &mut files) != 0 {
            return baton_api::CONNECTIONS_MAX;
        }
        let raised = libc::rlimit { rlim_cur: files.rlim_max, ..files };
        let is_raised = libc::setrlimit(libc::RLIMIT_NOFILE, &raised) == 0;
        if is_raised { files.rlim_max } else { files.rlim_cur }
    };
    let connections = limit.saturating_sub(OTHER_FILES).max(limit / 4);
    let connections = usize::try_from(connections).unwrap_or(usize::MAX);
    if connections < baton_api::CONNECTIONS_MAX {
        tracing::warn!(
            open_files = limit,
            connections,
            "the limit of open files reduces the number of HTTP connections: raise it, for example \
             with LimitNOFILE in the systemd unit"
        );
    }
    connections.min(baton_api::CONNECTIONS_MAX)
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

#[cfg(test)]
mod tests {
    use super::*;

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
