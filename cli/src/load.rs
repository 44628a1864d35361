//! The measured load of a group as text.

use crate::{
    api::{Api, Exit},
    focus::Focus,
    group_list::path,
    output::{table, time_of_day},
    text::printable,
    warm::list,
};
use baton_api_types::{
    GroupConfig, GroupLoad, GroupType, GroupView, LoadMove, LoadProblem, LoadProblemCode, LoadUnit,
    MemberLoad, PartitionLoad,
};

const ASSIGNOR: &str = "load";
/// The moves in a plan that are shown with their figures, apart from those that do not pay yet.
const MOVES_MAX: usize = 20;

/// None if the group neither uses the assignor `load` nor is set to, or if it no longer exists.
pub fn read(api: &Api, g: &GroupView) -> Option<GroupLoad> {
    if g.kind != GroupType::Consumer || g.assignor != ASSIGNOR {
        let config: GroupConfig = api.get(&path(&g.group, "/config")).ok()?;
        config.assignor.filter(|name| name == ASSIGNOR)?;
    }
    match api.get(&path(&g.group, "/load")) {
        Ok(load) => Some(load),
        Err(e) if e.exit == Exit::NotFound => None,
        // The rest of the output is useful without it.
        Err(e) => Some(GroupLoad {
            unit: None,
            total: 0.0,
            members_needed: None,
            members: Vec::new(),
            largest: Vec::new(),
            peaks: Vec::new(),
            problems: vec![LoadProblem { code: LoadProblemCode::Other, detail: e.message }],
        }),
    }
}

/// For example `0.42 cores`, `1250/s`.
pub fn amount(load: f64, unit: LoadUnit) -> String {
    let digits = if load < 100.0 { 2 } else { 0 };
    match unit {
        LoadUnit::Cpu => format!("{load:.digits$} cores"),
        LoadUnit::Own => format!("{load:.digits$}/s"),
        LoadUnit::Records => format!("{load:.digits$} records/s"),
    }
}

/// How even the group is, and what keeps it from being even.
pub fn explain(group: &str, load: &GroupLoad, focus: &Focus) -> Option<String> {
    let mut lines = match load.unit {
        Some(unit) => measurements(group, load, unit, focus),
        None if load.problems.is_empty() => vec!["No load has been measured yet.".into()],
        None => Vec::new(),
    };
    // The hot partitions are the largest ones, in the same order.
    let mut largest = load.largest.iter();
    for LoadProblem { code, detail } in &load.problems {
        let detail = printable(detail.trim_end_matches('.'));
        lines.extend(match code {
            LoadProblemCode::HotPartition => {
                largest.next().is_none_or(|p| concerns(focus, p)).then(|| format!("{detail}."))
            }
            LoadProblemCode::OtherAssignor | LoadProblemCode::ClassicGroup => {
                Some(format!("{} is not balanced by load: {detail}.", printable(group)))
            }
            _ => Some(format!("Measuring the load: {detail}.")),
        });
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn concerns(focus: &Focus, p: &PartitionLoad) -> bool {
    focus.has_partition(&p.topic, p.partition, p.key.as_deref())
        && focus.has_member(p.member_id.as_deref().unwrap_or_default())
}

fn measurements(group: &str, load: &GroupLoad, unit: LoadUnit, focus: &Focus) -> Vec<String> {
    let mut members: Vec<&MemberLoad> = load.members.iter().collect();
    members.sort_by(|a, b| b.share.total_cmp(&a.share));
    members.retain(|m| focus.has_member(&m.member_id));
    let mut lines = Vec::new();
    if let Some(name) = focus.partition_name().map(|name| printable(name)) {
        let mut all = load.largest.iter();
        let Some(p) = all.find(|p| focus.has_partition(&p.topic, p.partition, p.key.as_deref()))
        else {
            return vec![format!(
                "{name} is not among the {} with the most load.",
                load.largest.len()
            )];
        };
        let amount = amount(p.load, unit);
        lines.push(format!("{name} has a load of {amount}, {:.2} of a member's share.", p.share));
        members.retain(|m| p.member_id.as_ref() == Some(&m.member_id));
    } else if let Some(busiest) = members.first().filter(|_| focus.member.is_none()) {
        lines.push(format!(
            "The total load is {}. The busiest member has {:.2} of its share.",
            amount(load.total, unit),
            busiest.share
        ));
        members.retain(|m| m.overloaded_since_ms.is_some() || m.limit.is_some());
    }
    lines.extend(list(members.iter().map(|m| member(m, unit)).collect(), group, "describe"));
    lines
}

fn member(m: &MemberLoad, unit: LoadUnit) -> String {
    let (id, load) = (printable(&m.member_id), amount(m.load, unit));
    let mut text = format!("{id} has {:.2} of its share ({load})", m.share);
    if let Some(at_ms) = m.overloaded_since_ms {
        text += &format!(", and has been overloaded since {}", time_of_day(at_ms));
    }
    if let Some(limit) = m.limit.map(|limit| amount(limit, unit)) {
        text += &format!(".\n  It fell behind at {limit}, so it gets at most 80 % of that");
    }
    text + "."
}

/// The figures of a plan's moves by load.
pub fn describe_moves(moves: &[LoadMove]) -> Option<String> {
    let row = |x: &LoadMove| {
        let m = &x.moved;
        let [from, to] = [&m.from, &m.to].map(|id| id.as_deref().unwrap_or("nobody"));
        let verdict = if x.gain_percent < 100 { ": not yet" } else { "" };
        vec![
            m.key.clone().unwrap_or_else(|| format!("{}:{}", m.topic, m.partition)),
            format!("{:.2}", x.size),
            format!("{from} {:.2} -> {:.2}", x.from_before, x.from_after),
            format!("{to} {:.2} -> {:.2}", x.to_before, x.to_after),
            format!("{} % of the price{verdict}", x.gain_percent),
        ]
    };
    let (due, early): (Vec<_>, Vec<_>) = moves.iter().partition(|x| x.gain_percent >= 100);
    let rows: Vec<_> = due.iter().take(MOVES_MAX).chain(&early).map(|x| row(x)).collect();
    let mut text = table(&["MOVE", "SIZE", "FROM", "TO", "GAIN"], &rows);
    if due.len() > MOVES_MAX {
        text += &format!("\nand {} more, which -o json shows", due.len() - MOVES_MAX);
    }
    (!moves.is_empty()).then(|| format!("\nMoves by load, in shares of a member:\n{text}"))
}

#[cfg(test)]
mod tests;
