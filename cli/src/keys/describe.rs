//! `baton keys describe`.

use crate::{
    api::{Api, Exit, Failure},
    group_list::path,
    key_details::{self, marked_value},
    load,
    output::{duration, shorten, time},
    report::done,
    stalls,
    text::{printable, suggest},
};
use baton_api_types::{
    GroupLoad, GroupView, HistoryResponse, KeyDetails, LoadUnit, OffsetsResponse, OwnerState,
};
use baton_client::http::escape;
use serde::Serialize;

/// The number of history records in the text.
const SHOWN_MAX: usize = 20;
/// The characters of a line. The longest metadata fits, unless it needs escapes.
const LINE_MAX: usize = 4_200;

#[derive(Serialize)]
struct Description<'a> {
    group: &'a str,
    #[serde(flatten)]
    key: KeyDetails,
    /// The text that was committed with the offset.
    metadata: Option<String>,
    host: Option<&'a str>,
    /// Why the owner is delaying the key, for example because it sends no heartbeats.
    stuck_because: Option<&'a str>,
    load: Option<f64>,
    load_unit: Option<LoadUnit>,
    history: HistoryResponse,
}

pub fn run(api: &Api, group: &str, name: &str) -> Result<Exit, Failure> {
    let Some(mut key) = key_details::find(api, group, name)? else {
        let list = suggest("keys list", &[group]);
        let message = printable(&format!(
            "{group} has no key {name}; {list} shows its keys, or with --removed those that can be \
             restored"
        ));
        return Err(Failure { exit: Exit::NotFound, ..Failure::new(message) });
    };
    let g: GroupView = key_details::read_about(api, &path(group, ""), Some(name))?;
    let is_this = |key: &Option<String>| key.as_deref() == Some(name);
    let mut history: HistoryResponse =
        api.get_slowly(&path(group, &format!("/history?key={}", escape(name))))?;
    for change in &mut history.records {
        change.moved.retain(|m| is_this(&m.key));
        change.planned.retain(|m| is_this(&m.key));
        change.keys.retain(|key| key == name);
    }
    let loads: Option<GroupLoad> =
        api.get(&path(group, &format!("/load?key={}", escape(name)))).ok();
    let owner = g.members.iter().find(|m| Some(&m.member_id) == key.view.member_id.as_ref());
    let offsets: OffsetsResponse =
        api.get(&path(group, &format!("/offsets?key={}", escape(name))))?;
    // The owner may have committed since the key was read.
    let committed = offsets.offsets.into_iter().next();
    key.view.offset = committed.as_ref().map(|committed| committed.offset);
    let description = Description {
        group,
        key,
        metadata: committed.map(|committed| committed.metadata).filter(|text| !text.is_empty()),
        host: owner.and_then(|m| m.host.as_deref()),
        stuck_because: g.stuck_because.iter().find(|s| is_this(&s.key)).map(|s| s.reason.as_str()),
        load: loads.iter().flat_map(|l| &l.largest).find(|p| is_this(&p.key)).map(|p| p.load),
        load_unit: loads.and_then(|l| l.unit),
        history,
    };
    let lines = [description.list_facts(), description.list_history(), description.advise()];
    let lines = lines.iter().filter(|part| !part.is_empty()).map(|part| {
        part.iter().map(|line| shorten(printable(line), LINE_MAX)).collect::<Vec<_>>().join("\n")
    });
    done(api, &description, &lines.collect::<Vec<_>>().join("\n\n"))
}

impl Description<'_> {
    fn describe_state(&self) -> String {
        let k = &self.key;
        let suspension =
            k.suspended.as_ref().map(|s| format!("suspended {}", stalls::describe_suspension(s)));
        let stall = k.stall.as_ref().map(|s| {
            let state = if s.error.is_some() { "failing" } else { "loading" };
            format!("{state} for {}", duration(s.for_ms))
        });
        let ownership = match k.view.state {
            OwnerState::Assigned => self.stuck_because,
            OwnerState::PendingRevocation => Some("waiting for its owner to release it"),
            OwnerState::Held => Some("held until its removed owner's lease expires"),
            OwnerState::Free => suspension.is_none().then_some("no owner"),
        };
        let states: Vec<String> =
            [suspension, stall, ownership.map(String::from)].into_iter().flatten().collect();
        if states.is_empty() { "working".into() } else { states.join("; ") }
    }

    fn list_facts(&self) -> Vec<String> {
        let k = &self.key.view;
        let error = self
            .key
            .stall
            .as_ref()
            .and_then(|s| Some(format!("{} (on {})", s.error.as_ref()?, s.member_id)));
        let load = match (self.load, self.load_unit) {
            (Some(load), Some(unit)) => load::amount(load, unit),
            (None, Some(_)) => "unknown".into(),
            (_, None) => "not measured".into(),
        };
        let facts = [
            ("Key", Some(k.key.clone())),
            ("Group", Some(self.group.into())),
            ("Value", self.key.value.clone().map(|v| marked_value(v, self.key.value_masked))),
            ("Pool", self.key.pool.clone()),
            ("State", Some(self.describe_state())),
            ("Last error", error),
            ("Owner", Some(k.member_id.clone().unwrap_or("none".into()))),
            ("Host", self.host.map(String::from)),
            ("Address", k.address.clone()),
            ("Fencing token", k.token.map(|token| token.to_string())),
            ("Offset", Some(k.offset.map_or("none".into(), |offset| offset.to_string()))),
            ("Metadata", self.metadata.clone()),
            ("Weight", Some(k.weight.to_string())),
            ("Load", Some(load)),
        ];
        facts
            .into_iter()
            .filter_map(|(name, value)| Some(format!("{name:<15}{}", value?)))
            .collect()
    }

    fn list_history(&self) -> Vec<String> {
        let HistoryResponse { records, truncated, .. } = &self.history;
        let hidden = records.len().saturating_sub(SHOWN_MAX);
        let mut lines = vec!["History".into()];
        if hidden > 0 {
            lines.push(format!("  ({hidden} earlier, which -o json shows)"));
        } else if *truncated || records.is_empty() {
            lines.push(
                "  (earlier changes are unknown: the group keeps only recent history)".into(),
            );
        }
        lines.extend(records[hidden..].iter().map(|r| {
            let owner = match r.moved.first() {
                Some(m) => {
                    let [from, to] = [&m.from, &m.to].map(|id| id.as_deref().unwrap_or("nobody"));
                    format!(" (owner: from {from} to {to})")
                }
                None if r.incomplete && r.keys.is_empty() => " (effect on this key unknown)".into(),
                None => String::new(),
            };
            format!("  {}  {}{owner}", time(r.at_ms), r.cause)
        }));
        lines
    }

    fn advise(&self) -> Vec<String> {
        let (k, names) = (&self.key, [self.group, &self.key.view.key]);
        // A key that has moved since its failure may be working.
        let has_moved = |from: &String| k.view.member_id.as_ref().is_some_and(|id| id != from);
        if k.suspended.is_some() {
            vec![format!("To assign it again, run {}.", suggest("keys resume", &names))]
        } else if k.stall.as_ref().is_some_and(|s| s.error.is_some() && !has_moved(&s.member_id)) {
            vec![format!("To stop the retries, run {}.", suggest("keys suspend", &names))]
        } else if k.view.state != OwnerState::Assigned || self.stuck_because.is_some() {
            vec![format!("{} shows what it is waiting for.", suggest("group why", &[self.group]))]
        } else {
            Vec::new()
        }
    }
}
