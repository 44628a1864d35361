//! `baton group config`, and durations as users type them.

use crate::{
    api::{Api, Exit, Failure, parse, print_json},
    group_list::path,
    output::{print, print_note, table},
};
use baton_client::http::Method;
use serde_json::{Map, Value};

const ASSIGNOR: &str = "consumer.assignor";
const TAKEOVER_TIMEOUT: &str = "consumer.takeover.timeout.ms";
const TAKEOVER_WARNING: &str = "\
warning: with quick takeover, a worker that is only cut off may keep working until its lease
expires, while another one already has its partitions. Use it only if every side effect is fenced
with the token. Static members are never removed early.";
const DISCONNECT_TIMEOUT: &str = "consumer.disconnect.timeout.ms";
const DISCONNECT_WARNING: &str = "\
warning: with a disconnect timeout, a Kafka consumer that is only cut off or slow may keep reading
while another one already has its partitions. Use it only if two consumers may process the same
records at once. Static members are never removed early.";

pub fn run(api: &Api, group: &str, set: &[String], unset: &[String]) -> Result<Exit, Failure> {
    let path = path(group, "/config");
    let mut patch = Map::new();
    for text in set {
        let usage = |why: &str| Failure::usage(format!("--set {text}: {why}"));
        let (name, value) = text.split_once('=').ok_or_else(|| usage("expected NAME=VALUE"))?;
        let value = match name {
            ASSIGNOR => value.into(),
            _ => setting(name, value).map_err(|why| usage(&why))?.into(),
        };
        patch.insert(name.into(), value);
    }
    patch.extend(unset.iter().map(|name| (name.clone(), Value::Null)));
    let settings: Map<String, Value> = if patch.is_empty() {
        api.get(&path)?
    } else {
        parse(&api.call(Method::PATCH, &path, Some(&patch))?)?
    };
    for (name, warning) in
        [(TAKEOVER_TIMEOUT, TAKEOVER_WARNING), (DISCONNECT_TIMEOUT, DISCONNECT_WARNING)]
    {
        if patch.get(name).and_then(Value::as_u64).is_some_and(|ms| ms > 0) {
            print_note(warning);
        }
    }
    if api.json {
        print_json(&settings);
    } else {
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), String::from);
        let rows: Vec<Vec<String>> =
            settings.into_iter().map(|(name, value)| vec![name, text(value)]).collect();
        print(&table(&["SETTING", "VALUE"], &rows));
    }
    Ok(Exit::Success)
}

/// A number in the unit that the setting's name ends with, or a duration with a unit of its own.
fn setting(name: &str, value: &str) -> Result<u64, String> {
    if let Ok(number) = value.parse() {
        return Ok(number);
    }
    match name.rsplit('.').next() {
        Some("ms") => period(value),
        Some("minutes") => match period(value)? {
            ms if ms % 60_000 == 0 => Ok(ms / 60_000),
            _ => Err("the value must be whole minutes".into()),
        },
        _ => Err("the value must be a number".into()),
    }
}

/// Parses a duration such as `500ms`, `90s`, `30m`, `24h` or `7d` into milliseconds.
pub fn period(text: &str) -> Result<u64, String> {
    // `humantime` reads `5M` as five months.
    let duration = humantime::parse_duration(&text.to_lowercase())
        .map_err(|_| "expected a number with a unit: 90s, 30m, 24h or 7d")?;
    if duration.subsec_nanos() % 1_000_000 != 0 {
        return Err("the period must be whole milliseconds".into());
    }
    u64::try_from(duration.as_millis()).map_err(|_| "the period is too long".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_need_a_number_and_a_unit() {
        for (text, ms) in [
            ("500ms", 500),
            ("90s", 90_000),
            ("5 sec", 5_000),
            ("30m", 1_800_000),
            ("30min", 1_800_000),
            ("30M", 1_800_000),
            ("1h30m", 5_400_000),
            ("24h", 86_400_000),
            ("7d", 604_800_000),
        ] {
            assert_eq!(period(text), Ok(ms), "{text}");
        }
        for wrong in ["", "5", "h", "5x", "-5s", "500us", "99999999999999999999d", "999999999999d"]
        {
            assert!(period(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn settings_take_units_if_they_are_durations() {
        assert_eq!(setting("a.timeout.ms", "30s"), Ok(30_000));
        assert_eq!(setting("a.timeout.ms", "30"), Ok(30));
        assert_eq!(setting("retention.minutes", "2d"), Ok(2_880));
        for (name, wrong) in [("retention.minutes", "90s"), ("moves.max", "5s"), ("a.ms", "-1")] {
            assert!(setting(name, wrong).is_err(), "{name}={wrong}");
        }
    }
}
