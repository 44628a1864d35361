//! Every file that an option names may come from any editor.

use super::*;
use std::collections::BTreeSet;

/// The options that name a file, with a file that [`write_files`] makes for each.
const SERVE: &[(&str, &str)] = &[
    ("secret-file", "secret"),
    ("tls-cert", "localhost.pem"),
    ("tls-key", "localhost.key"),
    ("tls-ca", "ca.pem"),
    ("principals", "principals"),
];
const KAFKA: &[(&str, &str)] = &[
    ("kafka-cert", "localhost.pem"),
    ("kafka-key", "localhost.key"),
    ("kafka-ca", "ca.pem"),
    ("kafka-accounts", "account"),
    ("upstream-user", "account"),
    ("upstream-ca", "ca.pem"),
    ("upstream-cert", "localhost.pem"),
    ("upstream-key", "localhost.key"),
];

fn write_files(dir: &Dir, http: &str, peer: &str) {
    let run = |line: &str| output(&mut dir.baton(&Vec::from_iter(line.split(' ')), &[])).stdout;
    let write = |name: &str, text: &[u8]| fs::write(dir.0.join(name), text).unwrap();
    run("certificate ca");
    run("certificate node localhost 127.0.0.1");
    write("token", &run("token create ann --role admin --file principals"));
    write("secret", b"9f86d081884c7d659a2feaa0c55ad015\n");
    write("account", b"# of May\nPLAIN:shop:pencil # not a comment\n");
    let lines = |options: &[(&str, &str)]| -> String {
        options.iter().map(|(option, file)| format!("{option} = '{file}'\n")).collect()
    };
    let node = format!("node-id = 1\ndata = 'd'\nhttp = '{http}'\npeers = '1={peer}'\n");
    let node = node + &lines(SERVE);
    write("node.toml", node.as_bytes());
    let gateway =
        format!("{node}kafka = '127.0.0.1:1'\nupstream = '127.0.0.1:1'\n{}", lines(KAFKA));
    write("kafka.toml", gateway.as_bytes());
}

#[test]
fn the_test_knows_every_option_that_names_a_file() {
    let dir = Dir::new("file-options");
    assert!(dir.run(&["manual", "man"], &[]).0);
    let option = regex::Regex::new(r"--([a-z-]+)\\fR \\fI<FILE>").unwrap();
    let mut found = BTreeSet::new();
    for page in dir.0.join("man").read_dir().unwrap().flatten() {
        let text = fs::read_to_string(page.path()).unwrap().replace(r"\-", "-");
        found.extend(option.captures_iter(&text).map(|c| c[1].to_string()));
    }
    // This file is only written.
    found.remove("html");
    let of_nodes = SERVE.iter().chain(KAFKA).map(|(option, _)| *option);
    let known = of_nodes.chain(["config", "ca", "token-file", "file"]).map(String::from);
    assert_eq!(found, known.collect());
}

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
}

#[test]
fn files_from_every_editor_mean_the_same() {
    type Save = fn(&str) -> Vec<u8>;
    let editors: [(&str, Save); 3] = [
        ("notepad", |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into()),
        ("powershell", |text| utf16(&text.replace('\n', "\r\n"), u16::to_le_bytes)),
        ("big-endian", |text| utf16(text, u16::to_be_bytes)),
    ];
    for (editor, save) in editors {
        let (dir, [http, peer]) = (Dir::new(editor), addresses());
        write_files(&dir, &http, &peer);
        for file in dir.0.read_dir().unwrap().flatten() {
            fs::write(file.path(), save(&fs::read_to_string(file.path()).unwrap())).unwrap();
        }
        let servers = [("BATON_SERVERS", &*http)];
        let run = |line: &str| dir.run(&Vec::from_iter(line.split(' ')), &servers);
        for line in ["token create bob --role read --file principals", "certificate client bob"] {
            assert!(run(line).0, "{editor}: {line}");
        }
        let (done, printed) = run("config check --config kafka.toml");
        assert!(done && printed.matches("warning:").count() == 2, "{editor}: {printed}");
        assert!(printed.contains("ended in a comment") && !printed.contains("pencil"), "{printed}");

        let _node = Node::with_options(&dir, "--config node.toml");
        eventually(editor, || run("topic list --ca ca.pem --token-file token").0);
    }
}

#[test]
fn a_backup_passes_through_pipes_and_editors() {
    let dir = Dir::new("pipes");
    let (node, http) = Node::single(&dir);
    let baton =
        |line: &str| dir.baton(&Vec::from_iter(line.split(' ')), &[("BATON_SERVERS", &http)]);
    let printed = |line| String::from_utf8(output(&mut baton(line)).stdout).unwrap();
    printed("keys add g acme");
    let (text, json) = (printed("backup -"), printed("backup - -o json"));
    let full_disk = File::create("/dev/full").unwrap();
    assert!(!Process::spawn(baton("backup -").stdout(full_disk)).unwrap().wait().success());
    drop(node);
    let cases = [
        (text.clone().into(), "Keys: 1"),
        (json.into(), "Keys: 1"),
        (printed("backup - --data d1").into(), "Keys: 1"),
        (format!("\u{feff}{}", text.replace('\n', "\r\n")).into(), "Keys: 1"),
        (utf16(&text, u16::to_le_bytes), "convert it to UTF-8"),
        (text[..text.len() - 9].into(), "is incomplete"),
        (Vec::new(), "is not a Baton backup"),
    ];
    for (bytes, expected) in cases {
        fs::write(dir.path("saved"), &bytes).unwrap();
        for file in ["saved", "-", "/dev/stdin"] {
            let (reader, mut writer) = std::io::pipe().unwrap();
            std::io::Write::write_all(&mut writer, &bytes).unwrap();
            drop(writer);
            let out = baton(&format!("restore {file} --data new")).stdin(reader).output().unwrap();
            let said = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
            assert!(said.contains(expected), "{file}: expected {expected:?}: {said}");
            assert_eq!(fs::remove_dir_all(dir.path("new")).is_ok(), out.status.success());
        }
    }
}
