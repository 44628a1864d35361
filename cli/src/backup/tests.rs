//! Backups of responses that are cut, and files that are cut.

use super::*;
use crate::api::{Security, tests::serve};
use baton_api_types::ShardView;
use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
    sync::{Arc, Mutex},
};

const SHARD_0: &str = r#"{"shard":{"shard":0,"last_token":7,"group_epoch":2,"session_timeout_ms":9}}
{"offsets":{"group":"a","topic":"t","topic_id":"1","offsets":[{"partition":0,"offset":5}]}}
{"offsets":{"group":"b","topic":"u","topic_id":"2","offsets":[{"partition":1,"offset":6}]}}
"#;
const SHARD_1: &str = r#"{"shard":{"shard":1,"last_token":8,"group_epoch":1,"session_timeout_ms":9}}
"#;
const METADATA: &str = r#"{"topic":{"topic":"t","topic_id":"1","partitions":1}}
{"topic":{"topic":"u","topic_id":"2","partitions":2}}
{"settings":{"group":"a","settings":{"consumer.session.timeout.ms":20000}}}
"#;
const PARTS: [&str; 3] = [SHARD_0, SHARD_1, METADATA];

/// A node behind a proxy that passes on `responses` as if they were whole.
struct Setup {
    api: Api,
    responses: Arc<Mutex<[String; 3]>>,
    folder: PathBuf,
}

impl Setup {
    fn new(name: &str) -> Setup {
        let shards = (0..2).map(|shard| ShardView { shard, ..ShardView::default() }).collect();
        let cluster_id = Some("c".repeat(32));
        let cluster = ClusterView { cluster_id, shards, ..ClusterView::default() };
        let responses = Arc::<Mutex<[String; 3]>>::default();
        let served = responses.clone();
        let address = serve(move |path| match path {
            "/v1/cluster" => (200, serde_json::to_string(&cluster).unwrap()),
            _ => {
                let part = ["shard=0", "shard=1", ""].iter().position(|p| path.contains(p));
                (200, served.lock().unwrap()[part.unwrap()].clone())
            }
        });
        let (servers, security) = (vec![address], Security::default());
        let api = Api::new(Connection { servers, security, output: Format::Table }).unwrap();
        let folder = std::env::temp_dir().join(format!("baton-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        Setup { api, responses, folder }
    }

    fn file(&self) -> PathBuf {
        self.folder.join("backup")
    }

    /// Makes a backup, and checks that it leaves one file, or none if it fails.
    fn back_up(&self, responses: [String; 3]) -> Result<Summary, Failure> {
        let _ = fs::remove_file(self.file());
        *self.responses.lock().unwrap() = responses;
        let result = download(&self.api, &self.file());
        assert_eq!(fs::read_dir(&self.folder).unwrap().count(), usize::from(result.is_ok()));
        result
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}

fn counted(part: &str) -> String {
    format!("{part}{{\"count\":{}}}\n", part.lines().count())
}

#[test]
fn a_response_that_is_cut_at_any_byte_or_lacks_a_record_fails_the_backup() {
    let setup = Setup::new("cut-response");
    let whole = PARTS.map(counted);
    let summary = setup.back_up(whole.clone()).unwrap();
    assert_eq!((summary.topics.len(), summary.groups, summary.last_token), (2, 2, 8));
    assert_eq!(summary.session_timeout_ms, 20_000);
    for (part, text) in whole.iter().enumerate() {
        let cuts = (0..text.len()).map(|end| text[..end].to_string());
        let gaps = text.split_inclusive('\n').map(|line| text.replace(line, ""));
        for damaged in cuts.chain(gaps) {
            let mut responses = whole.clone();
            responses[part] = damaged.clone();
            let failure = setup.back_up(responses).expect_err(&damaged);
            assert!(failure.message.contains("is incomplete"), "{damaged}: {failure}");
        }
    }
}

#[test]
fn a_broken_connection_has_the_exit_code_of_an_unreachable_node() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = vec![listener.local_addr().unwrap().to_string()];
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let _ = stream.read(&mut [0; 4096]);
            let _ = write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: 999\r\n\r\n{SHARD_0}");
        }
    });
    let connection = Connection { servers, security: Security::default(), output: Format::Table };
    let setup = Setup::new("broken-connection");
    let mut file = Writer::create(&setup.file(), "c".repeat(32), 10).unwrap();
    let failure = download_part(&Api::new(connection).unwrap(), Some(0), &mut file).err().unwrap();
    assert_eq!(failure.exit, Exit::NoQuorum, "{failure}");
    assert!(failure.message.ends_with("run the command again"), "{failure}");
}

#[test]
fn a_file_is_private_has_only_records_and_is_refused_if_cut_at_any_byte() {
    let setup = Setup::new("cut-file");
    fs::write(setup.folder.join("backup.part"), "of a killed command").unwrap();
    setup.back_up(PARTS.map(counted)).unwrap();
    let mode = std::os::unix::fs::MetadataExt::mode(&setup.file().metadata().unwrap());
    assert_eq!(mode & 0o777, 0o600);
    let text = fs::read_to_string(setup.file()).unwrap();
    assert!(text.contains(&PARTS.concat()) && !text.contains("count"), "{text}");
    for end in 0..text.len() {
        fs::write(setup.file(), &text[..end]).unwrap();
        let lacks_only_newline = &text[end..] == "\n";
        assert_eq!(Summary::read(&setup.file()).is_ok(), lacks_only_newline, "{}", &text[..end]);
    }
}

#[test]
fn records_that_contradict_each_other_fail_the_backup_unless_a_topic_was_deleted() {
    let setup = Setup::new("contradictions");
    let with = |part: usize, text: &str| {
        let mut responses = PARTS.map(counted);
        responses[part] = counted(text);
        setup.back_up(responses).map_err(|failure| failure.message)
    };
    assert!(with(1, SHARD_0).unwrap_err().contains("has shard 0, not 1"));
    let lines: Vec<&str> = METADATA.split_inclusive('\n').collect();
    assert_eq!(with(2, lines[0]).unwrap().deleted_topics(), ["u"]);
    assert_eq!(with(2, lines[1]).unwrap().deleted_topics(), ["t"]);
    assert_eq!(with(2, lines[2]).unwrap().deleted_topics(), ["t", "u"]);
    let shrunk = METADATA.replace("\"partitions\":2", "\"partitions\":1");
    assert!(with(2, &shrunk).unwrap_err().contains("fewer partitions"));
}
