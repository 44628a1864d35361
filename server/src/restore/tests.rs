use super::*;
use std::os::unix::fs::MetadataExt;

/// A backup in the format of version 0.2.0.
const OF_0_2: &str = include_str!("backup-0.2.0.jsonl");

struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Folder {
        let dir = std::env::temp_dir().join(format!("baton-restore-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        Folder(dir)
    }

    fn data(&self) -> PathBuf {
        self.0.join("data")
    }

    /// The options that restore a file with this text.
    fn options(&self, text: &str) -> Options {
        let file = self.0.join("backup");
        fs::write(&file, text).unwrap();
        Options {
            file,
            data: self.data(),
            token_floor: None,
            skip_missing_topics: false,
            output: <_>::default(),
        }
    }

    fn error_of(&self, text: &str) -> String {
        run(self.options(text)).unwrap_err().to_string()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_damaged_backup_is_refused_and_changes_nothing() {
    let folder = Folder::new("damaged");
    for (text, expected) in [
        (OF_0_2.replace("\"format\":1", "\"format\":3"), "format 3 of baton 0.2.0"),
        (OF_0_2.replace(":4711", ":4712"), "does not match the file"),
        (OF_0_2.replace("\"offset\":", "\"x\":"), "cannot be read"),
        ("hello\n".to_string(), "is not a Baton backup"),
    ] {
        let error = folder.error_of(&text);
        assert!(error.contains(expected), "{expected:?}: {error}");
    }
    for end in 0..OF_0_2.trim_end().len() {
        assert!(folder.error_of(&OF_0_2[..end]).contains("damaged"), "cut at {end}");
    }
    for line in OF_0_2.split_inclusive('\n') {
        assert!(folder.error_of(&OF_0_2.replace(line, "")).contains("damaged"), "without {line}");
    }
    assert!(!folder.data().exists());
}

#[test]
fn a_backup_of_0_2_is_restored_but_only_into_an_empty_directory() {
    let folder = Folder::new("empty");
    let data = folder.data();
    // A new volume, after an attempt that a full disk has interrupted.
    fs::create_dir_all(data.join("lost+found")).unwrap();
    fs::write(data.join(PARTIAL_FILE_NAME), &OF_0_2[..9]).unwrap();
    fs::write(data.join(FLOOR_FILE_NAME), "5").unwrap();
    let _ = run(Options { token_floor: Some(77), ..folder.options(OF_0_2) }).unwrap();
    let copy = pending(&data).unwrap();
    assert_eq!(fs::read_to_string(&copy).unwrap(), OF_0_2);
    assert_eq!(copy.metadata().unwrap().mode() & 0o777, 0o600);
    assert_eq!(token_floor(&copy).unwrap(), 77);
    assert!(folder.error_of(OF_0_2).contains("is not empty"));
    fs::remove_file(copy).unwrap();
    fs::create_dir(data.join("wal")).unwrap();
    assert!(folder.error_of(OF_0_2).contains("contains wal"));
}

#[test]
fn offsets_are_not_skipped_silently() {
    let folder = Folder::new("skipped");
    // Version 0.2 computes the checksum of whatever has arrived.
    let cut = &OF_0_2[..OF_0_2.find("{\"topic\":").unwrap()];
    let end = BackupRecord::End { checksum: crc32c::crc32c(cut.as_bytes()), has_all_topics: false };
    let text = format!("{cut}{}\n", serde_json::to_string(&end).unwrap());
    assert!(folder.error_of(&text).contains("offsets of the topic \"orders\""));
    let _ = run(Options { skip_missing_topics: true, ..folder.options(&text) }).unwrap();

    let summary = Summary::read(&folder.options(OF_0_2).file).unwrap();
    let with_id = |id_if_new| {
        let mut image = Metadata::default();
        let declare =
            MetaCommand::DeclareTopic { name: "orders".into(), partitions: 12, id_if_new };
        image.apply(&declare).unwrap();
        check_topics(&summary, &image)
    };
    with_id(parse_hex128(&summary.topics["orders"].0).unwrap()).unwrap();
    assert!(with_id(1).unwrap_err().to_string().contains("its offsets would be lost"));
}

#[test]
fn suspensions_are_restored_in_requests_of_the_allowed_size_under_their_principal() {
    let suspension = BackupSuspension { at_ms: 5, by: Some("ann".into()), reason: "r".into() };
    let key = |n: usize| BackupKey {
        key: n.to_string(),
        weight: 1,
        offset: None,
        suspended: (n > 0).then(|| suspension.clone()),
        value: None,
        pool: None,
    };
    assert_eq!(serde_json::to_string(&key(0)).unwrap(), r#"{"key":"0","weight":1}"#);
    let commands = key_commands((0..1_002).map(key).collect());
    let sent = commands.iter().map(|(command, by)| match command {
        Command::Keys(KeysCommand::Change(c)) => (c.suspend.len(), by.as_deref()),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(sent), [(0, None), (1_000, Some("ann")), (1, Some("ann"))]);
}
