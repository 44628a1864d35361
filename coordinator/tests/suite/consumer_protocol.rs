//! Encoding of the consumer protocol that is embedded in JoinGroup and SyncGroup: round trips, the
//! bytes of Kafka's clients, and invalid input.
use baton_coordinator::{consumer_protocol::*, types::ids::*};
use proptest::prelude::*;

fn partitions() -> impl Strategy<Value = Vec<Partition>> {
    // Sorted and unique, as the writer produces them.
    prop::collection::btree_set(
        ("[a-c]{1,3}", 0i32..50).prop_map(|(t, p)| Partition::new(t.as_str(), p)),
        0..20,
    )
    .prop_map(|s| s.into_iter().collect())
}

prop_compose! {
    fn subscriptions()(
        topics in prop::collection::btree_set("[a-zä-ö._-]{1,12}", 0..10), user_data in prop::option::of(
            prop::collection::vec(any::<u8>(), 0..40)
        ),
        owned in partitions(), generation in any::<i32>(), rack in prop::option::of("[a-z]{1,8}"),
    ) -> ConsumerProtocolSubscription {
        ConsumerProtocolSubscription {
            topics: topics.iter().map(|t| TopicName::from(t.as_str())).collect(),
            user_data,
            owned,
            generation,
            rack
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]
    #[test]
    fn subscription_survives_encoding_in_each_version(
        s in subscriptions(),
        version in 0i16..=VERSION_MAX
    ) {
        let mut expected = s.clone();
        if version < 1 { expected.owned = Vec::new(); }
        if version < 2 { expected.generation = NO_GENERATION; }
        if version < 3 { expected.rack = None; }
        prop_assert_eq!(
            ConsumerProtocolSubscription::decode(&s.encode(version).unwrap()).unwrap(),
            expected
        );
    }
    #[test]
    fn assignment_and_user_data_survive_encoding(
        owned in partitions(),
        user_data in prop::option::of(prop::collection::vec(any::<u8>(), 0..40)),
        version in 0i16..=VERSION_MAX
    ) {
        let a = ConsumerProtocolAssignment { partitions: owned, user_data };
        prop_assert_eq!(
            ConsumerProtocolAssignment::decode(&a.encode(version).unwrap()).unwrap(),
            a
        );
    }
    #[test]
    fn truncated_subscription_is_rejected(
        s in subscriptions(),
        version in 0i16..=VERSION_MAX,
        cut in 1usize..20
    ) {
        let bytes = s.encode(version).unwrap();
        prop_assert!(
            ConsumerProtocolSubscription::decode(&bytes[..bytes.len().saturating_sub(cut)]).is_err()
        );
    }
    #[test]
    fn newer_version_is_decoded_as_the_newest_known_one(
        s in subscriptions(),
        version in 4i16..,
        tail in prop::collection::vec(any::<u8>(), 0..9)
    ) {
        let mut bytes = s.encode(VERSION_MAX).unwrap();
        bytes[..2].copy_from_slice(&version.to_be_bytes());
        bytes.extend(tail);
        prop_assert_eq!(ConsumerProtocolSubscription::decode(&bytes).unwrap(), s);
    }
    #[test]
    fn arbitrary_bytes_never_panic(
        mut bytes in prop::collection::vec(any::<u8>(), 0..200),
        small in any::<bool>()
    ) {
        // Small values pass more checks than random ones.
        if small { for b in &mut bytes { *b %= 3; } }
        let _ = (
            ConsumerProtocolSubscription::decode(&bytes),
            ConsumerProtocolAssignment::decode(&bytes)
        );
    }
    #[test]
    fn decoded_subscription_with_a_changed_byte_can_be_encoded(
        s in subscriptions(),
        at in any::<prop::sample::Index>(),
        to in any::<u8>()
    ) {
        let mut bytes = s.encode(VERSION_MAX).unwrap();
        let at = at.index(bytes.len());
        bytes[at] = to;
        if let Ok(read) = ConsumerProtocolSubscription::decode(&bytes) {
            prop_assert!(read.encode(VERSION_MAX).is_ok());
        }
    }
}

#[test]
fn encoding_has_the_bytes_of_the_protocol() {
    let s = ConsumerProtocolSubscription {
        topics: vec!["b".into(), "a".into()],
        user_data: Some(vec![9]),
        owned: vec![Partition::new("a", 1), Partition::new("a", 0)],
        generation: 5,
        rack: Some("r".into()),
    };
    let bytes = [
        0, 3, // version
        0, 0, 0, 2, 0, 1, b'a', 0, 1, b'b', // topics, ascending
        0, 0, 0, 1, 9, // user data
        0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 1, // owned
        0, 0, 0, 5, // generation
        0, 1, b'r', // rack
    ];
    assert_eq!(s.encode(3).unwrap(), bytes);
    let null_everything =
        [0, 3, 0, 0, 0, 0, 255, 255, 255, 255, 0, 0, 0, 0, 255, 255, 255, 255, 255, 255];
    assert_eq!(
        ConsumerProtocolSubscription::decode(&null_everything).unwrap(),
        ConsumerProtocolSubscription::default()
    );
    assert_eq!(
        ConsumerProtocolAssignment::decode(&[]).unwrap(),
        ConsumerProtocolAssignment::default()
    );
}

#[test]
fn error_names_the_field_and_its_position() {
    assert_eq!(
        ConsumerProtocolSubscription::decode(&[0, 0, 127, 0, 0, 0]).unwrap_err().to_string(),
        "the subscription is malformed at byte 6: topics announces more items than there are bytes"
    );
    // Two topics need at least four bytes, and three are left.
    assert_eq!(
        ConsumerProtocolSubscription::decode(&[0, 0, 0, 0, 0, 2, 0, 0, 0]).unwrap_err().to_string(),
        "the subscription is malformed at byte 6: topics announces more items than there are bytes"
    );
    assert_eq!(
        ConsumerProtocolSubscription::decode(&[255, 255]).unwrap_err().to_string(),
        "the subscription is malformed at byte 2: version is negative"
    );
    assert_eq!(
        ConsumerProtocolSubscription::decode(&[0, 0, 0, 0, 0, 1, 0, 1, 200])
            .unwrap_err()
            .to_string(),
        "the subscription is malformed at byte 9: topic is not UTF-8"
    );
    assert_eq!(
        ConsumerProtocolAssignment::decode(&[0]).unwrap_err().to_string(),
        "the assignment is malformed at byte 0: version is truncated"
    );
    let long = ConsumerProtocolSubscription {
        topics: vec!["x".repeat(40_000).as_str().into()],
        ..ConsumerProtocolSubscription::default()
    };
    assert_eq!(
        long.encode(0).unwrap_err().to_string(),
        "topic has a length of 40000; the format ends at 32767"
    );
}
