use super::*;

fn ago(ms: u64) -> Instant {
    Instant::now() - Duration::from_millis(ms)
}

fn for_ms(long_poll: Option<LongPoll>) -> Option<Millis> {
    long_poll.map(|long_poll| long_poll.for_ms)
}

#[test]
fn a_client_gets_its_response_before_it_gives_up() {
    let heartbeats = Heartbeats::default();
    heartbeats.set_client("librdkafka", "");
    assert_eq!(for_ms(heartbeats.consumer_long_poll(true, 5_000, Instant::now())), None, "unknown");
    assert_eq!(heartbeats.next_interval(None, true, 1_000, 5_000, ago(0)), 5_000, "a join");
    heartbeats.note_overlap();
    let now = Instant::now();
    assert_eq!(for_ms(heartbeats.consumer_long_poll(false, 5_000, now)), None, "it is early");
    assert_eq!(for_ms(heartbeats.consumer_long_poll(true, 5_000, now)), Some(4_500));
    let due = now + Duration::from_millis(4_900);
    assert_eq!(for_ms(heartbeats.consumer_long_poll(false, 5_000, due)), Some(4_500));
    heartbeats.note_response(Duration::from_secs(1));
    assert_eq!(for_ms(heartbeats.consumer_long_poll(false, 5_000, due)), None, "it has waited");
    heartbeats.note_response(Duration::from_millis(5));
    assert_eq!(for_ms(heartbeats.consumer_long_poll(false, 5_000, due)), Some(4_500));
    heartbeats.interrupt(false);
    assert_eq!(for_ms(heartbeats.consumer_long_poll(false, 5_000, due)), None);
}

#[test]
fn a_client_that_may_be_librdkafka_never_gets_a_short_interval() {
    for (name, interval_ms) in [("librdkafka", 5_000), ("our-billing-app", 5_000), ("", 100)] {
        let heartbeats = Heartbeats::default();
        heartbeats.set_client(name, "");
        for _ in 0..3 {
            assert_eq!(heartbeats.next_interval(None, true, 100, 5_000, ago(0)), interval_ms);
            heartbeats.note_commit(ago(0));
        }
    }
}

#[test]
fn a_client_that_counts_from_the_response_returns_at_once() {
    let heartbeats = Heartbeats::default();
    heartbeats.set_client("kgo", "");
    heartbeats.next_interval(None, true, 1_000, 5_000, ago(0));
    assert_eq!(for_ms(heartbeats.consumer_long_poll(true, 5_000, Instant::now())), Some(5_000));
    assert_eq!(heartbeats.next_interval(Some(4_500), false, 1_000, 5_000, ago(4_500)), AT_ONCE_MS);
    assert_eq!(heartbeats.next_interval(Some(4_500), false, 1_000, 5_000, ago(1)), 1_000);
}

#[test]
fn java_gets_its_response_within_an_interval_that_stays_the_same() {
    let heartbeats = Heartbeats::default();
    heartbeats.set_client("apache-kafka-java", "");
    heartbeats.next_interval(None, true, 100, 5_000, ago(0));
    assert_eq!(for_ms(heartbeats.consumer_long_poll(true, 5_000, Instant::now())), None);
    for (waited, has_news) in [(900, false), (10, true)] {
        let next = heartbeats.next_interval(Some(900), has_news, 1_000, 5_000, ago(waited));
        assert_eq!(next, 1_000);
        assert_eq!(for_ms(heartbeats.consumer_long_poll(true, 5_000, Instant::now())), Some(900));
    }
}

#[test]
fn members_get_long_polls_only_if_their_client_is_known() {
    for (name, client_id, waits) in [
        ("librdkafka", "", true),
        ("confluent-kafka-python", "", true),
        ("rust-rdkafka", "", true),
        ("apache-kafka-java", "sarama", true),
        ("", "aiokafka-0.14.0", true),
        ("sarama", "aiokafka-0.14.0", false),
        ("", "kafkajs", false),
    ] {
        let heartbeats = Heartbeats::default();
        heartbeats.set_client(name, client_id);
        assert_eq!(classic_wait_ms(&heartbeats, 45_000, 3_000).is_some(), waits, "{name}");
    }
}

#[test]
fn a_member_that_commits_often_gets_a_short_interval() {
    let heartbeats = Heartbeats::default();
    heartbeats.set_client("apache-kafka-java", "");
    heartbeats.interrupt(false);
    let next = |named_ms| heartbeats.next_interval(Some(800), false, named_ms, 5_000, ago(0));
    for at_ms in [20_100, 20_000, 5_100, 100] {
        heartbeats.note_commit(ago(at_ms));
    }
    assert_eq!(next(1_000), 1_000, "it committed often long ago");
    heartbeats.note_commit(ago(0));
    assert_eq!([50, 1_000, 8_000].map(next), [50, 250, 2_000]);
}

/// The long poll of a classic member whose last response was sent `silent_ms` ago.
fn classic_wait_ms(heartbeats: &Heartbeats, session_ms: Millis, silent_ms: u64) -> Option<Millis> {
    let (member, answered) = (("g".into(), "m".into()), Instant::now());
    heartbeats.note("g", &member.1, Some(answered));
    let now = answered + Duration::from_millis(silent_ms);
    for_ms(heartbeats.classic_long_poll(&member, session_ms, now))
}

#[test]
fn a_classic_member_gets_its_response_well_within_its_session() {
    let heartbeats = Heartbeats::default();
    heartbeats.set_client("apache-kafka-java", "");
    let waits = [100, 3_000, 5_000, 8_000].map(|ms| classic_wait_ms(&heartbeats, 9_000, ms));
    assert_eq!(waits, [Some(2_900), Some(2_900), Some(1_000), None]);
}

#[test]
fn librdkafka_gets_short_long_polls_until_it_has_sent_two_requests_at_once() {
    let heartbeats = Heartbeats::default();
    heartbeats.set_client("librdkafka", "");
    assert_eq!(classic_wait_ms(&heartbeats, 45_000, 3_000), Some(800));
    heartbeats.interrupt(false);
    heartbeats.resume();
    assert_eq!(classic_wait_ms(&heartbeats, 45_000, 3_000), Some(2_900));
}
