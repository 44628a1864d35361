mod allowance;
mod turns;

use super::*;
use baton_coordinator::command::{Command, Heartbeat, Request};
use baton_testkit::PATIENCE;
use tokio::{io::AsyncWriteExt, net::TcpListener};

const COMMIT: Work = Work::Commit { offsets: 1 };
const MOMENT: Duration = Duration::from_millis(10);

fn line(group: &str) -> Line {
    Line::Group(group.into())
}

/// An admission whose current period is used up and never ends.
fn exhausted() -> Admission {
    let admission = Admission::default();
    let mut state = lock(&admission.0);
    state.has_periods = true;
    while state.turns.allowance.has_room() {
        state.turns.enter(Work::Read, &line("g"), MOMENT, false, Instant::now());
    }
    drop(state);
    admission
}

#[tokio::test]
async fn a_burst_is_admitted_in_periods_that_end_with_it() {
    let (admission, mut commits) = (Admission::default(), tokio::task::JoinSet::new());
    for _ in 0..500 {
        let admission = admission.clone();
        commits.spawn(async move { admission.admit(COMMIT, &line("g"), PATIENCE).await });
    }
    assert!(commits.join_all().await.iter().all(Result::is_ok));
    assert!(!admission.is_shedding());
    let began = Instant::now();
    while lock(&admission.0).has_periods {
        assert!(began.elapsed() < PATIENCE, "an idle node keeps running periods");
        tokio::time::sleep(MOMENT).await;
    }
}

#[tokio::test]
async fn work_without_a_turn_is_refused_and_counted_unless_it_cannot_be_refused() {
    let admission = exhausted();
    for work in [Work::KafkaCommits { offsets: 1 }, Work::Rejoin, Work::Repetition] {
        assert!(admission.admit(work, &line("g"), MOMENT).await.is_ok(), "{work:?}");
    }
    assert!(!admission.is_shedding());
    let connection = Work::Connection { has_tls: true };
    let change = Work::Change { items: 1_000 };
    for work in [connection, Work::Join, COMMIT, change, Work::Read, Work::Status] {
        let refusal = admission.admit(work, &line("g"), MOMENT).await.unwrap_err();
        assert!((100..400).contains(&refusal.retry_after_ms));
    }
    admission.refuse_for_memory();
    assert!(admission.is_shedding());
    assert_eq!(BTreeMap::from_iter(admission.refusals()), REFUSALS.map(|kind| (kind, 1)).into());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_connection_stops_waiting_only_when_its_client_has_gone() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(b"hello").await.unwrap();
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.readable().await.unwrap();
    assert!(Admission::default().admit_connection(&mut stream, true).await);
    let (admission, began) = (exhausted(), Instant::now());
    let mut turn = std::pin::pin!(admission.admit_connection(&mut stream, true));
    assert!(timeout(MOMENT, &mut turn).await.is_err(), "unread data is not the end");
    drop(client);
    assert!(!turn.await);
    let patience = Work::Connection { has_tls: true }.patience();
    assert!(began.elapsed() < patience, "it has waited until its limit");
}

#[test]
fn only_the_third_copy_of_a_heartbeat_in_a_second_is_excess() {
    let usual = || Heartbeat { epoch: 1, ..Heartbeat::default() };
    let mut repetitions = Repetitions::default();
    let mut is_excess = |group: &str, heartbeat, now| {
        let request = Request::new(group.into(), Command::Heartbeat(heartbeat));
        repetitions.is_excess(Repetitions::fingerprint(&request).unwrap(), now)
    };
    assert_eq!([0, 1, 999].map(|now| is_excess("g", usual(), now)), [false, false, true]);
    assert!(is_excess("g", Heartbeat { wait_ms: 5, ..usual() }, 999));
    assert!(!is_excess("other", usual(), 999));
    let changes: [fn(&mut Heartbeat); 6] = [
        |h| h.member = "other".into(),
        |h| h.incarnation.0 += 1,
        |h| h.assignment_revision.0 += 1,
        |h| h.owned = Some([].into()),
        |h| h.leaving_ms = Some(1),
        |h| h.hands_over = true,
    ];
    for change in changes {
        let mut heartbeat = usual();
        change(&mut heartbeat);
        assert!(!is_excess("g", heartbeat, 999));
    }
    assert!(!is_excess("g", usual(), 1_000));
}
