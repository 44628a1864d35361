//! Says what the API answers in the words of the command line.

use crate::output::duration;
use baton_api_types::{InvalidField, Problem, code};

/// Fields of requests, and how a user of the command line gives them.
const FIELDS: &[(&str, &str)] = &[
    ("for_ms", "--for"),
    ("without", "--without"),
    ("without_racks", "--rack-down"),
    ("racks", "--rack"),
    ("partitions", "--partitions"),
    ("assignor", "--assignor"),
    ("add", "a key"),
    ("remove", "a key"),
    ("suspend", "the keys"),
    ("resume", "the keys"),
    ("reason", "--reason"),
    ("key", "--key"),
    ("peer", "HOST:PORT"),
    ("group", "the group name"),
    ("topic", "the topic name"),
];

/// Advice for users of the API, and for those of the command line.
const ACTIONS: &[(&str, &str)] = &[
    (code::INVALID_FIELD, "Correct it, or see --help."),
    (code::UNKNOWN_GROUP, "`baton group list` shows Baton's groups."),
    (
        code::UNKNOWN_TOPIC,
        "`baton topic list` shows all topics, and `baton topic declare` creates one.",
    ),
    (code::UNKNOWN_KEY, "`baton keys list GROUP` shows all keys."),
    (
        code::GROUP_HAS_KEYS,
        "Add --keys to delete them with their weights and offsets. Workers do not add them again.",
    ),
    (
        code::TOO_MANY_KEYS_REMOVED,
        "A list that lacks more than half of the keys is often truncated. Check it with --dry-run, \
         and add --force if it is complete.",
    ),
    (code::FORCE_REQUIRED, "Check the change with --dry-run, and add --force if it is intended."),
    (
        code::KEY_VALUE_DIFFERS,
        "Run `baton keys add GROUP KEY --value VALUE` for just these keys: with --force to continue \
         at the old offset, or with --restore=false to start fresh.",
    ),
    (code::KEY_NOT_RELEASED, "`baton group why GROUP` shows what the owner is doing."),
    (code::MEMBER_MAY_BE_ALIVE, "Confirm that the process has exited, then try again."),
    (code::NON_EMPTY_GROUP, "Stop all members of the group first."),
    (code::GROUP_DRAINING, "Wait, or add --force if you are sure that those members are dead."),
    (code::GROUP_SUBSCRIBED_TO_TOPIC, "Stop these members first."),
    (code::REBALANCING_PAUSED, "Wait, or run `baton group resume GROUP`."),
    (code::GROUP_QUARANTINED, "Run `baton group repair GROUP`."),
    (code::UNAVAILABLE, "Run the command again. `baton health` says what is wrong."),
];

/// What happened and what to do; None if the API's own words fit.
pub fn of_the_command_line(problem: &Problem) -> Option<String> {
    let (_, advice) = ACTIONS.iter().find(|(code, _)| *code == problem.code)?;
    let detail = problem.invalid.as_deref().and_then(with_option);
    let detail = detail.as_deref().unwrap_or(&problem.detail);
    Some(format!("{}. {advice}", detail.trim_end_matches('.')))
}

/// Names the option instead of the field, and writes its times as people do.
fn with_option(invalid: &InvalidField) -> Option<String> {
    let (field, option) = FIELDS.iter().find(|(field, _)| *field == invalid.field)?;
    Some(match invalid.range.filter(|_| field.ends_with("_ms")) {
        Some(r) if r.value < r.min => {
            format!("{option} is too short: use at least {}", duration(r.min))
        }
        Some(r) => {
            format!("{option} {} is too long: use at most {}", as_typed(r.value), duration(r.max))
        }
        None => format!("{option}: {}", invalid.reason),
    })
}

/// A period as a user gives it: `48h`.
fn as_typed(ms: u64) -> String {
    let units = [(3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")];
    let unit = units.into_iter().find(|(length, _)| ms.is_multiple_of(*length));
    unit.map_or_else(String::new, |(length, unit)| format!("{}{unit}", ms / length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_api_types::OutOfRange;

    fn words(problem: Problem) -> String {
        of_the_command_line(&problem).expect("the code has advice")
    }

    fn pause(value: u64) -> Problem {
        let mut problem = Problem::invalid_field("for_ms", "in any words");
        let range = OutOfRange { value, min: 1, max: 86_400_000 };
        problem.invalid.as_mut().expect("it has a field").range = Some(range);
        Problem { action: "Any advice.".into(), ..problem }
    }

    #[test]
    fn fields_and_advice_are_those_of_the_command_line() {
        assert_eq!(
            words(pause(172_800_000)),
            "--for 48h is too long: use at most 24 h. Correct it, or see --help."
        );
        assert_eq!(
            words(pause(0)),
            "--for is too short: use at least 1 ms. Correct it, or see --help."
        );
        assert_eq!(
            words(Problem::invalid_field("partitions", "99999999 is not in 1 to 1000000")),
            "--partitions: 99999999 is not in 1 to 1000000. Correct it, or see --help."
        );
        assert_eq!(
            words(Problem::new(code::UNKNOWN_TOPIC, "topic t does not exist")),
            "topic t does not exist. `baton topic list` shows all topics, and `baton topic \
             declare` creates one."
        );
    }

    #[test]
    fn detail_of_an_older_node_stays_as_it_is() {
        assert_eq!(
            words(Problem::new(code::INVALID_FIELD, "for_ms: 0 is not in 1 to 86400000")),
            "for_ms: 0 is not in 1 to 86400000. Correct it, or see --help."
        );
    }

    #[test]
    fn every_action_belongs_to_a_code() {
        for (code, _) in ACTIONS {
            assert!(code::row(code).is_some(), "{code}");
        }
    }
}
