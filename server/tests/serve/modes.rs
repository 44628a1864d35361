//! Only a node's own user can read its data.

use super::*;
use std::os::unix::{fs::PermissionsExt, process::CommandExt};

/// A command whose umask protects nothing.
fn without_umask(dir: &Dir, line: &str) -> Command {
    let mut command = dir.baton(&Vec::from_iter(line.split(' ')), &[]);
    // SAFETY: umask is async-signal-safe.
    unsafe {
        command.pre_exec(|| {
            libc::umask(0);
            Ok(())
        });
    }
    command
}

fn is_public(path: &Path) -> bool {
    path.metadata().unwrap().permissions().mode() & 0o077 != 0
}

#[test]
fn new_data_is_private_even_in_a_public_volume() {
    let dir = Dir::new("modes");
    let volume = dir.0.join("volume");
    fs::create_dir(&volume).unwrap();
    fs::set_permissions(&volume, fs::Permissions::from_mode(0o755)).unwrap();
    for (data, backup) in [("parent/new", "first"), ("volume", "second")] {
        let [http, peer] = addresses();
        let options = format!("--node-id 1 --shards 1 --wal-segment-mib 1 --peers 1={peer}");
        let mut serve =
            without_umask(&dir, &format!("serve --data {data} --http {http} {options}"));
        let mut node = Process::start(&mut serve, &dir.0.join("log"));
        let run = |args: &[&str]| dir.run(args, &[("BATON_SERVERS", &http)]).0;
        eventually("a key", || run(&["keys", "add", "billing", "secret-tenant"]));
        assert!(run(&["backup", backup]));
        for line in ["backup -", "token create ann --role read --file principals"] {
            let path = dir.0.join("redirected");
            let file = File::create(&path).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
            let mut command = without_umask(&dir, line);
            Process::spawn(command.env("BATON_SERVERS", &http).stdout(file))
                .unwrap()
                .wait_for_success();
            assert!(!is_public(&path) && path.metadata().unwrap().len() > 0, "{line}");
        }
        node.stop();
    }
    assert!(output(&mut without_umask(&dir, "restore first --data restored")).status.success());

    let public = ["parent", "parent/new", "restored", "volume"].map(|d| is_public(&dir.0.join(d)));
    assert_eq!(public, [true, false, false, true]);
    for path in fs::read_dir(&volume).unwrap().map(|entry| entry.unwrap().path()) {
        let is_harmless = fs::read(&path)
            .is_ok_and(|content| !String::from_utf8_lossy(&content).contains("secret-tenant"));
        assert!(is_harmless || !is_public(&path), "{}", path.display());
    }
}
