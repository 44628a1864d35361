//! The members in `baton group describe`. Empty columns are left out.

use crate::{
    lag, load,
    output::{duration, list_names, partitions, table, time_of_day},
    warm,
};
use baton_api_types::{
    GroupLagView, GroupLoad, GroupState, GroupType, GroupView, KEYS_TOPIC, LoadUnit, MemberLag,
    MemberLoad, MemberView, TopicPartitions,
};
use std::collections::BTreeMap;

pub fn member_table(
    g: &GroupView,
    noun: &str,
    lag: Option<&GroupLagView>,
    load: Option<&GroupLoad>,
) -> String {
    let lags: BTreeMap<_, _> =
        lag.iter().flat_map(|l| &l.members).map(|m| (&m.member_id, m)).collect();
    let loads: BTreeMap<_, _> =
        load.iter().flat_map(|l| &l.members).map(|m| (&m.member_id, m)).collect();
    let unit = load.and_then(|l| l.unit);
    // In a stable group, epochs and targets repeat the group's epoch and the members' partitions.
    let shows_targets = g.kind == GroupType::Consumer && g.state != GroupState::Stable;
    let row = |m: &MemberView| {
        let mut row = member_row(
            m,
            lags.get(&m.member_id).copied(),
            loads.get(&m.member_id).copied().zip(unit),
        );
        let progress = shows_targets.then(|| [m.member_epoch.to_string(), partitions(&m.target)]);
        row.extend(progress.unwrap_or_default());
        row
    };
    let rows: Vec<Vec<String>> = g.members.iter().map(row).collect();
    let header = [
        "MEMBER",
        "INSTANCE",
        "CLIENT",
        "HOST",
        "ADDRESS",
        "JOINED",
        "LAST HEARTBEAT",
        "LAG",
        "LOAD",
        "SHARE",
        "SUBSCRIBES",
        "POOLS",
        &format!("{}S", noun.to_uppercase()),
        "MAX",
        "PREPARING",
        "STANDBY",
        "REVOKING",
        "EPOCH",
        "TARGET",
    ];
    table(&header, &rows)
}

fn member_row(
    m: &MemberView,
    lag: Option<&MemberLag>,
    load: Option<(&MemberLoad, LoadUnit)>,
) -> Vec<String> {
    let unless_empty = |all: &[TopicPartitions]| match all.is_empty() {
        true => String::new(),
        false => partitions(all),
    };
    let regex = m.subscribed_regex.iter().map(|regex| format!("/{regex}/"));
    let name = |topic: &String| if topic == KEYS_TOPIC { "(keys)".into() } else { topic.clone() };
    let all: Vec<String> = m.subscribed_topics.iter().map(name).chain(regex).collect();
    let subscribes = match all.len() {
        0..=3 => all.join(", "),
        more => format!("{} and {} more", all[..2].join(", "), more - 2),
    };
    vec![
        m.member_id.clone(),
        m.instance_id.clone().unwrap_or_default(),
        m.client_id.clone().unwrap_or_default(),
        m.host.clone().unwrap_or_default(),
        m.address.clone().unwrap_or_default(),
        m.joined_at_ms.map(time_of_day).unwrap_or_default(),
        format!("{} ago", duration(m.since_heartbeat_ms)),
        lag.map(|l| lag::amount(l.lag, l.unknown_partitions)).unwrap_or_default(),
        load.map(|(l, unit)| load::amount(l.load, unit)).unwrap_or_default(),
        load.map(|(l, _)| format!("{:.2}", l.share)).unwrap_or_default(),
        subscribes,
        list_names(&m.pools),
        partitions(&m.assigned),
        m.max_partitions.map(|n| n.to_string()).unwrap_or_default(),
        unless_empty(&warm::by_topic(warm::upcoming(m, false))),
        unless_empty(&[m.standby.clone(), warm::by_topic(warm::upcoming(m, true))].concat()),
        unless_empty(&m.pending_revocation),
    ]
}
