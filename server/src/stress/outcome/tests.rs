use super::{
    super::{node_exit, options::tests::parse, run::idle_key, workers::Commit},
    *,
};
use std::{os::unix::process::ExitStatusExt, process::ExitStatus};

const SECOND: u64 = 1_000 * MS;
const KEY: &str = "g0/key-1";
/// Offset 100 is acknowledged at 11 s, and offset 200 at 13 s.
const COMMITS: &str = "grant 1 g0/w1 KEY 5, \
    commit 10 g0/w1 1 KEY 5 1 100, response 11 g0/w1 1 KEY accepted, acked 11 g0/w1 KEY 5 100, \
    commit 12 g0/w1 2 KEY 5 2 200, response 13 g0/w1 2 KEY accepted, acked 13 g0/w1 KEY 5 200";
/// Before [`COMMITS`], another worker owned the key under token 4. It commits under that token.
const STALE_COMMIT: &str = "commit 14 g0/w2 1 KEY 4 1 300";

/// The log of a worker from its records, separated by commas. All times are in seconds.
pub fn log(records: &str, exited_at: u64) -> WorkerLog {
    let parse_record = |line: &str| -> WorkerRecord {
        let mut fields: Vec<String> = line.split(' ').map(|f| f.replace("KEY", KEY)).collect();
        let times: &[usize] = if fields[0] == "lease" { &[1, 3] } else { &[1] };
        for index in times {
            fields[*index].push_str("000000000");
        }
        fields.join(" ").parse().unwrap()
    };
    WorkerLog {
        records: records.split(", ").map(parse_record).collect(),
        killed_at: Some(exited_at * SECOND),
    }
}

/// A run of 60 s, with a command at 2 s. `stored` is the key's final offset, if it was read.
fn judge_with(
    options: &str,
    workers: &[&str],
    stored: Option<Option<i64>>,
    violations: Vec<InvariantViolation>,
) -> Outcome {
    let command = Event { at_ms: 2_000, kind: EventKind::Fault, text: "run <reboot>".into() };
    let lease = Duration::from_secs(50);
    let observations =
        Observations { events: vec![command], violations, lease, ..Observations::default() };
    let logs = workers.iter().map(|records| log(records, 60)).collect();
    let offsets = stored.map(|offset| Offsets::from_iter(offset.map(|at| (KEY.to_string(), at))));
    Outcome::judge(&parse(options), observations, logs, offsets.as_ref(), Vec::new())
}

fn judge(workers: &[&str]) -> Outcome {
    judge_with("", workers, None, Vec::new())
}

/// The words of a page, including its tooltips.
fn words_of(page: &str) -> String {
    let body = page.split_once("</style>").unwrap().1;
    body.split('<').filter_map(|tag| Some(tag.split_once('>')?.1)).collect()
}

/// A run, the invariant that it violates, and the sentence that says so.
type Case = (Outcome, &'static str, &'static str);

fn ownership_violations() -> Vec<Case> {
    let successor = "grant 20 g0/w2 KEY 6";
    vec![
        (
            judge(&["grant 1 g0/w1 KEY 5, stop 22 g0/w1 KEY 5", successor]),
            "one-believer",
            "g0/key-1: from 20.000 s to 22.000 s, it was owned both by g0/w1 under fencing token 5 \
             and by g0/w2 under token 6",
        ),
        (
            judge(&["lease 0 g0/w1 13, grant 1 g0/w1 KEY 5, use 21 g0/w1 KEY 5", successor]),
            "one-believer",
            "g0/key-1: from 20.000 s to 21.000 s, it was owned both by g0/w1 under fencing token 5 \
             and by g0/w2 under token 6, because g0/w1 kept using it when it had to stop",
        ),
        (
            judge(&["use 10 g0/w1 KEY 5", successor]),
            "one-believer",
            "g0/key-1: g0/w1 acted as its owner at 10.000 s under fencing token 5, which it had \
             not been granted",
        ),
        (
            judge(&["grant 1 g0/w1 KEY 7, stop 19 g0/w1 KEY 7", successor]),
            "fencing",
            "g0/key-1: g0/w2 was granted fencing token 6 at 20.000 s, which is not greater than \
             token 7, granted to g0/w1 at 1.000 s",
        ),
        (
            judge(&[COMMITS, &format!("{STALE_COMMIT}, response 15 g0/w2 1 KEY accepted")]),
            "fencing",
            "g0/key-1: the commit of offset 300 under fencing token 4 was accepted at 15.000 s, \
             although a commit under the higher token 5 (offset 100) was acknowledged at 11.000 s",
        ),
    ]
}

fn read_violations() -> Vec<Case> {
    let read = |result: &str| format!("fetch 20 g0/w2 7 KEY, response 21 g0/w2 7 KEY {result}");
    let unanswered = "commit 14 g0/w1 3 KEY 5 3 300";
    let seen = format!("{unanswered}, fetch 16 g0/w1 4 KEY, response 17 g0/w1 4 KEY found 300");
    let accepted = "commit 20 g0/w2 1 KEY 5 2 250, response 21 g0/w2 1 KEY accepted";
    vec![
        (
            judge(&[COMMITS, &read("found 100")]),
            "linearizable",
            "g0/key-1: the read at 21.000 s returned offset 100, although the newer commit of \
             offset 200 was acknowledged at 13.000 s",
        ),
        (
            judge(&[COMMITS, &read("none")]),
            "linearizable",
            "g0/key-1: the read at 21.000 s returned no offset, although the commit of offset 200 \
             was acknowledged at 13.000 s",
        ),
        (
            judge(&[COMMITS, &read("found 999")]),
            "linearizable",
            "g0/key-1: the read at 21.000 s returned offset 999, although no commit of that offset \
             had been accepted",
        ),
        (
            judge(&[COMMITS, &seen, &read("found 200")]),
            "linearizable",
            "g0/key-1: the read at 21.000 s returned offset 200, although the read at 17.000 s had \
             already returned offset 300",
        ),
        (
            judge(&[COMMITS, &seen, accepted]),
            "linearizable",
            "g0/key-1: the commit of offset 250 under fencing token 5 was accepted at 21.000 s, \
             although its successor under the same token (offset 300) was sent at 14.000 s and \
             had taken effect",
        ),
        (
            judge(&[COMMITS, STALE_COMMIT, &read("found 300")]),
            "linearizable",
            "g0/key-1: the read at 21.000 s returned offset 300, although the newer commit of \
             offset 200 was acknowledged at 13.000 s",
        ),
    ]
}

fn violations_at_the_end() -> Vec<Case> {
    let ends_with = |stored| judge_with("", &[COMMITS], Some(stored), Vec::new());
    let observed = |violation| judge_with("", &[COMMITS], None, vec![violation]);
    let last = Commit { token: 5, began: 12 * SECOND, took: Duration::ZERO };
    vec![
        (
            ends_with(Some(100)),
            "durable",
            "g0/key-1: the commit of offset 200 was acknowledged at 13.000 s but lost, and the run \
             ended with offset 100",
        ),
        (
            ends_with(None),
            "durable",
            "g0/key-1: the commit of offset 200 was acknowledged at 13.000 s but lost, and the run \
             ended with no offset",
        ),
        (
            ends_with(Some(999)),
            "linearizable",
            "g0/key-1: the run ended with offset 999, although no commit of that offset had been \
             accepted",
        ),
        (
            observed(idle_key(KEY, Some(&last), 60 * SECOND, Duration::from_secs(45))),
            "live",
            "g0/key-1: at 60.000 s, it had made no progress since its commit at 12.000 s under \
             fencing token 5, although all nodes had been ready for 45 s",
        ),
        (
            observed(node_exit::crash(2, ExitStatus::from_raw(libc::SIGABRT), 60 * SECOND)),
            "panic",
            "node 2 was killed by signal 6 at 60.000 s, although the test had not stopped it",
        ),
    ]
}

/// To read the texts and the pages, set `RENDER_INTO` to a directory.
#[test]
fn every_kind_of_violation_is_a_plain_sentence() {
    let cases = [ownership_violations(), read_violations(), violations_at_the_end()];
    for (n, (outcome, invariant, sentence)) in cases.into_iter().flatten().enumerate() {
        let text = outcome.text(None);
        let page = outcome.html(1, "baton stress".into());
        if let Some(dir) = std::env::var_os("RENDER_INTO").map(std::path::PathBuf::from) {
            std::fs::write(dir.join(format!("{n}.txt")), &text).unwrap();
            std::fs::write(dir.join(format!("{n}.html")), &page).unwrap();
        }
        let json = outcome.json(1, None);
        assert_eq!(json["violations"], json!([{"invariant": invariant, "details": sentence}]));
        assert!(text.contains(&format!("\nviolation: {sentence}\n")), "{text}");
        let counted = text.matches(" 1  keys with ").count();
        assert_eq!(counted, usize::from(!["live", "panic"].contains(&invariant)), "{text}");

        let words = words_of(&page);
        assert!(words.contains(&format!("Violated: {sentence}.")), "{words}");
        let events = page.split_once("<h2>Events").unwrap().1.split_once("</ol>").unwrap().0;
        assert!(events.contains("run &lt;reboot&gt;") && !page.contains("<reboot>"), "{events}");
        for jargon in [
            "Some(",
            "None",
            "{",
            "[",
            "18446744073",
            "believ",
            "lineariz",
            "durable",
            "panic",
            "nvariant",
            "partition",
            "member",
        ] {
            assert!(!text.contains(jargon) && !words.contains(jargon), "{jargon}: {text}\n{words}");
        }
    }
}

#[test]
fn a_frozen_worker_is_a_second_owner_only_if_it_uses_the_key() {
    let successor = "lease 11 b 90, grant 12 b k 2";
    for frozen in ["lease 0 a 10, grant 5 a k 1", "lease 0 a 10, grant 30 a k 1"] {
        assert_eq!(judge(&[frozen, successor]).verdict(), Verdict::Passed);
        let outcome = judge(&[&format!("{frozen}, use 31 a k 1"), successor]);
        assert!(outcome.text(None).contains(" 1  keys with a second owner"));
    }
}

#[test]
fn a_commit_is_lost_only_if_a_read_misses_it() {
    let json = judge(&[COMMITS]).json(1, None);
    assert_eq!(json["verdict"], "passed");
    assert_eq!(json["figures"]["commit_median_ms"], 1_000.0);
    assert_eq!(json["figures"]["longest_stall_ms"], 47_000);
    let read = "fetch 20 g0/w2 1 KEY, response 21 g0/w2 1 KEY none";
    let outcome = judge_with("", &[COMMITS, read], Some(None), Vec::new());
    assert!(outcome.text(None).contains(" 1  keys with a lost commit or stale read"));
    assert_eq!((outcome.summary.violations.len(), outcome.timeline.broken.unwrap().0), (2, 21_000));
}

#[test]
fn a_stale_commit_that_is_refused_or_unanswered_is_no_violation() {
    let refused = format!("{STALE_COMMIT}, response 15 g0/w2 1 KEY refused");
    for (records, fenced_commits) in [(STALE_COMMIT, 0), (refused.as_str(), 1)] {
        let json = judge_with("", &[COMMITS, records], Some(Some(200)), Vec::new()).json(1, None);
        assert_eq!(json["verdict"], "passed");
        assert_eq!(json["figures"]["fenced_commits"], fenced_commits);
    }
}

#[test]
fn an_interruption_stands_out_and_fails_only_a_run_that_requires_availability() {
    let interrupted = format!("{COMMITS}, fenced 26 g0/w1 Lapsed");
    let outcome = judge(&[&interrupted]);
    let finding = "INTERRUPTED at 26.0 s; 1 healthy worker lost 1 lease; longest stall 47.0 s";
    assert!(outcome.text(None).contains(&format!("\navailability: {finding}\n")));
    assert_eq!(outcome.json(1, None)["availability"]["status"], "interrupted");
    let is_green = |outcome: &Outcome| outcome.html(1, String::new()).contains("verdict fine");
    assert!(outcome.html(1, String::new()).contains(finding) && !is_green(&outcome));
    assert!(is_green(&judge(&[COMMITS])));
    assert_eq!(outcome.verdict().exit_code(), 1);

    let exit_code = |option: &str, records: &str, stored| {
        let outcome = judge_with(option, &[records], Some(stored), Vec::new());
        outcome.verdict().exit_code()
    };
    assert_eq!(exit_code("--require-availability", COMMITS, Some(200)), 0);
    assert_eq!(exit_code("--require-availability", &interrupted, Some(200)), 1);
    assert_eq!(exit_code("--require-availability", &interrupted, None), 3);
    assert_eq!(exit_code("--require-availability=false", &interrupted, Some(200)), 0);
}
