//! Compares single assignments of tasks.

use super::format::{offsets, tasks, tasks_or_empty};
use crate::report::{Comparison, FileReport};
use anyhow::Result;
use baton_coordinator::{
    assign::tasks::{TaskGroup, TaskMember, TaskTarget, assign as assign_tasks},
    types::ids::*,
};
use serde_json::Value;
use std::collections::BTreeMap;

/// Compares the case in one line.
pub fn compare(line: &str, report: &mut FileReport) -> Result<()> {
    let case: Value = serde_json::from_str(line)?;
    let stateful = case["stateful"].as_array().cloned().unwrap_or_default();
    let groups: Vec<TaskGroup> = entries(&case["subtopologies"])
        .map(|(id, tasks)| TaskGroup {
            subtopology: id.clone(),
            tasks: tasks.as_i64().unwrap_or(0) as i32,
            is_stateful: stateful.iter().any(|s| s.as_str() == Some(id)),
        })
        .collect();
    let member = |(id, m): (&String, &Value)| {
        let member = TaskMember {
            process: m["proc"].as_str().unwrap_or("").into(),
            active: tasks_or_empty(&m["active"]),
            standby: tasks_or_empty(&m["standby"]),
            offsets: offsets(&m["offsets"]).into_iter().collect(),
        };
        (MemberId::from(id.as_str()), member)
    };
    let members: BTreeMap<MemberId, TaskMember> = entries(&case["members"]).map(member).collect();
    let standbys = case["num_standby"].as_u64().unwrap_or(0) as usize;
    let given = assign_tasks(&members, &groups, standbys);
    let expected: TaskTarget = members
        .keys()
        .map(|id| {
            let out = &case["out"][id.as_str()];
            (id.clone(), (tasks_or_empty(&out["active"]), tasks_or_empty(&out["standby"])))
        })
        .collect();
    let result = match given == expected {
        true => Comparison::Agreed,
        false => {
            let text = |t: &TaskTarget| -> Vec<String> {
                t.iter().map(|(m, (a, s))| format!("{m}: {} {}", tasks(a), tasks(s))).collect()
            };
            Comparison::Unexplained(format!("{:?}, Kafka: {:?}", text(&given), text(&expected)))
        }
    };
    report.add(case["id"].as_str().unwrap_or("?"), result);
    Ok(())
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
