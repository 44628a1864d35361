//! Compares an assignment with Kafka's result as far as Kafka's result is deterministic, and
//! defines the rules for deliberate differences.

use super::case::{Case, Det, RecordedAssignment};
use crate::report::Comparison;
use anyhow::{Context, Result};
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's assignor fails if a subscribed topic does not exist. Baton omits the topic and assigns
/// the others.
pub const MISSING_TOPIC: &str = "missing-topic: Kafka's assignor fails if a subscribed \
                                 topic does not exist; Baton assigns the other topics";
/// Kafka assigned a partition to a member that does not subscribe to its topic. Baton's assignment
/// is valid.
pub const ASSIGNED_UNSUBSCRIBED: &str = "assigned-unsubscribed: Kafka assigned a partition to \
                                         a member that does not subscribe to its topic";

/// Compares the assignment `given` with the recorded one.
pub fn compare_assignment(case: &Case, given: &RecordedAssignment) -> Result<Comparison> {
    let errors = errors(case, given);
    if let Some(error) = errors.first() {
        return Ok(Comparison::Unexplained(format!(
            "not a valid assignment: {error} ({} flaws)",
            errors.len()
        )));
    }
    if let Some(rule) = rule_for_an_error(case) {
        return Ok(Comparison::Explained(rule));
    }
    let Some(expected) = case.expected()? else {
        return Ok(Comparison::Unexplained(format!("Kafka threw {:?}", case.error)));
    };
    match (case.det, case.quirk.as_deref()) {
        (_, Some("assigned-unsubscribed")) => Ok(Comparison::Explained(ASSIGNED_UNSUBSCRIBED)),
        (_, Some(quirk)) => Ok(Comparison::Unexplained(format!("unknown quirk {quirk:?}"))),
        (Det::Any | Det::Sorted, None) => Ok(equal(&expected, given)),
        (Det::Props, None) => properties(case, &expected, given),
    }
}

/// The rule that explains an exception of Kafka.
fn rule_for_an_error(case: &Case) -> Option<&'static str> {
    case.error.as_ref()?;
    case.members
        .iter()
        .flat_map(|m| case.subscription(m))
        .any(|t| case.partitions(t).is_none())
        .then_some(MISSING_TOPIC)
}

/// The errors of an assignment: partitions with two owners, unknown members, missing subscriptions
/// and partitions without an owner.
fn errors(case: &Case, given: &RecordedAssignment) -> Vec<String> {
    let mut errors = Vec::new();
    let mut owners: BTreeMap<&(String, i32), &str> = BTreeMap::new();
    for (member, partitions) in given {
        let Some(m) = case.members.iter().find(|m| m.id == *member) else {
            errors.push(format!("{member} is not a member"));
            continue;
        };
        for tp in partitions {
            if let Some(other) = owners.insert(tp, member) {
                errors.push(format!("{}:{} belongs to {other} and {member}", tp.0, tp.1));
            }
            if !case.subscription(m).contains(&tp.0) {
                errors.push(format!("{member} has {}:{} without a subscription", tp.0, tp.1));
            }
            if !case.partitions(&tp.0).is_some_and(|n| (0..n).contains(&tp.1)) {
                errors.push(format!("{}:{} does not exist", tp.0, tp.1));
            }
        }
    }
    let topics: BTreeSet<&String> =
        case.members.iter().flat_map(|m| case.subscription(m)).collect();
    for topic in topics {
        for p in 0..case.partitions(topic).unwrap_or(0) {
            let tp = (topic.clone(), p);
            if !owners.contains_key(&tp) {
                errors.push(format!("{topic}:{p} has no owner"));
            }
        }
    }
    errors.extend(
        case.members
            .iter()
            .filter(|m| !given.contains_key(&m.id))
            .map(|m| format!("{} is left out", m.id)),
    );
    errors
}

fn equal(expected: &RecordedAssignment, given: &RecordedAssignment) -> Comparison {
    // Members without partitions may be listed or omitted.
    let full = |a: &RecordedAssignment| {
        a.iter()
            .filter(|(_, p)| !p.is_empty())
            .map(|(m, p)| (m.clone(), p.clone()))
            .collect::<RecordedAssignment>()
    };
    let (e, g) = (full(expected), full(given));
    if e == g {
        return Comparison::Agreed;
    }
    let members: BTreeSet<&String> =
        e.keys().chain(g.keys()).filter(|m| e.get(*m) != g.get(*m)).collect();
    let first = members.first().copied().cloned().unwrap_or_default();
    let show = |a: &RecordedAssignment| {
        a.get(&first)
            .map(|p| p.iter().map(|(t, p)| format!("{t}:{p}")).collect::<Vec<_>>().join(" "))
            .unwrap_or_default()
    };
    Comparison::Unexplained(format!(
        "{} members differ; {first} has [{}] in Kafka, [{}] in Baton",
        members.len(),
        show(&e),
        show(&g)
    ))
}

/// Checks that the sizes are as even as Kafka's and that at least as many partitions stay with
/// their owner as in Kafka's worst run. The assignment is known to be valid.
fn properties(
    case: &Case,
    expected: &RecordedAssignment,
    given: &RecordedAssignment,
) -> Result<Comparison> {
    let stats = case.stats.as_ref().context("a case without determined result needs stats")?;
    if stats.sizes_same == Some(true) {
        let sizes = |a: &RecordedAssignment| {
            let mut sizes: Vec<usize> =
                case.members.iter().map(|m| a.get(&m.id).map_or(0, BTreeSet::len)).collect();
            sizes.sort_unstable();
            sizes
        };
        let (e, g) = (sizes(expected), sizes(given));
        if e != g {
            return Ok(Comparison::Unexplained(format!("the sizes are {g:?}, in Kafka {e:?}")));
        }
    }
    let current = case.current()?;
    let kept: usize = current
        .iter()
        .map(|(m, before)| given.get(m).map_or(0, |now| before.intersection(now).count()))
        .sum();
    let least = stats.kept_min.unwrap_or(stats.kept);
    if kept < least {
        return Ok(Comparison::Unexplained(format!(
            "{kept} partitions stayed with their owner, in Kafka at least {least}"
        )));
    }
    Ok(Comparison::Agreed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn case(extra: &str) -> Case {
        let text = format!(
            r#"{{"id":"x","event":"none","assignor":"uniform","side":"server","topics":[{{"name":"t","parts":4}}],"homogeneous":true,"subs":["t"],
               "members":[{{"id":"a","cur":{{"t":"0-1"}}}},{{"id":"b","cur":{{"t":"2"}}}}],{extra}}}"#
        );
        serde_json::from_str(&text).expect("a case")
    }
    fn given(a: &[i32], b: &[i32]) -> RecordedAssignment {
        let set = |ps: &[i32]| ps.iter().map(|p| ("t".to_owned(), *p)).collect();
        [("a".to_owned(), set(a)), ("b".to_owned(), set(b))].into()
    }
    fn unexplained(case: &Case, given: &RecordedAssignment) -> String {
        match compare_assignment(case, given).expect("readable") {
            Comparison::Unexplained(why) => why,
            other => panic!("{other:?}"),
        }
    }
    const EXACT: &str = r#""det":"any","out":{"a":{"t":"0-1"},"b":{"t":"2-3"}}"#;

    #[test]
    fn exact_case_requires_equality() {
        assert_eq!(
            compare_assignment(&case(EXACT), &given(&[0, 1], &[2, 3])).expect("readable"),
            Comparison::Agreed
        );
        assert!(unexplained(&case(EXACT), &given(&[0, 3], &[2, 1])).contains("2 members differ"));
    }

    #[test]
    fn invalid_assignment_is_never_explained() {
        let quirk = case(r#""det":"props","quirk":"assigned-unsubscribed","out":{}"#);
        assert_eq!(
            compare_assignment(&quirk, &given(&[0, 1], &[2, 3])).expect("readable"),
            Comparison::Explained(ASSIGNED_UNSUBSCRIBED)
        );
        assert!(unexplained(&quirk, &given(&[0, 1], &[2])).contains("t:3 has no owner"));
        assert!(
            unexplained(&quirk, &given(&[0, 1, 2], &[2, 3])).contains("t:2 belongs to a and b")
        );
        assert!(unexplained(&quirk, &given(&[0, 1], &[2, 3, 4])).contains("t:4 does not exist"));
        let error = case(r#""det":"any","error":"SomeException""#);
        assert!(
            unexplained(&error, &given(&[0, 1], &[2, 3])).contains("Kafka threw"),
            "an exception that no rule knows"
        );
    }

    #[test]
    fn case_with_properties_requires_balance_and_stickiness() {
        let props = |kept: usize| {
            case(&format!(
                r#""det":"props","out":{{"a":{{"t":"0-1"}},"b":{{"t":"2-3"}}}},"stats":{{"kept":{kept},"kept_min":{kept},"sizes_same":true}}"#
            ))
        };
        assert_eq!(
            compare_assignment(&props(2), &given(&[0, 3], &[2, 1])).expect("readable"),
            Comparison::Agreed
        );
        assert!(unexplained(&props(3), &given(&[0, 3], &[2, 1])).contains("2 partitions stayed"));
        assert!(unexplained(&props(2), &given(&[0, 1, 3], &[2])).contains("the sizes are [1, 3]"));
    }
}
