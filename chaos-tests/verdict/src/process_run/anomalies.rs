//! Says in plain words what is wrong with a partition's commits and reads.
//!
//! The linearizability check finds the first call that no order explains. This module names an
//! earlier call that contradicts it.

use crate::{
    InvariantViolation,
    linear::{CallOutcome, RecordedCall, offsets::OffsetOp},
    seconds,
};
use std::collections::BTreeMap;

/// The time at which the final offsets count as read.
pub const RUN_END: u64 = u64::MAX - 1;

type Call = RecordedCall<OffsetOp>;

struct Commit {
    token: u64,
    seq: u64,
    offset: i64,
    sent: u64,
    acked: Option<u64>,
}

impl Commit {
    fn of(call: &Call) -> Option<Commit> {
        let OffsetOp::Commit { token, seq, ref value } = call.op else { return None };
        Some(Commit { token, seq, offset: value.offset, sent: call.invoked, acked: returned(call) })
    }

    fn is_newer_than(&self, other: &Commit) -> bool {
        (self.token, self.seq) > (other.token, other.seq)
    }
}

struct Read {
    found: Option<i64>,
    sent: u64,
    returned: u64,
}

impl Read {
    fn of(call: &Call) -> Option<Read> {
        let OffsetOp::Fetch { found } = &call.op else { return None };
        let found = found.as_ref().map(|value| value.offset);
        Some(Read { found, sent: call.invoked, returned: returned(call)? })
    }
}

fn returned(call: &Call) -> Option<u64> {
    match call.end {
        CallOutcome::Returned(at) => Some(at),
        CallOutcome::Unknown | CallOutcome::Repeats => None,
    }
}

/// The violation by `call`, which is one of the partition's `calls`.
pub fn explain(partition: &str, calls: &[Call], call: &Call) -> InvariantViolation {
    let commits: Vec<Commit> = calls.iter().filter_map(Commit::of).collect();
    let reads: Vec<Read> = calls.iter().filter_map(Read::of).collect();
    let (invariant, sentence) = match (Commit::of(call), Read::of(call)) {
        (Some(commit), _) => explain_commit(&commit, &commits),
        (_, Some(read)) => ("linearizable", explain_read(&read, &commits, &reads)),
        _ => unreachable!("workers only commit and read"),
    };
    InvariantViolation { invariant, details: format!("{partition}: {sentence}") }
}

/// The violation by a final offset that is older than an acknowledged commit.
pub fn explain_loss(
    partition: &str,
    stored: Option<i64>,
    offset: i64,
    acked: u64,
) -> InvariantViolation {
    let details = format!(
        "{partition}: the commit of offset {offset} was acknowledged at {} but lost, and the run \
         ended with {}",
        seconds(acked),
        describe_offset(stored)
    );
    InvariantViolation { invariant: "durable", details }
}

/// A commit is impossible only after a newer commit has taken effect.
fn explain_commit(commit: &Commit, commits: &[Commit]) -> (&'static str, String) {
    let accepted = commit.acked.unwrap_or(commit.sent);
    let newer = commits
        .iter()
        .filter(|other| other.is_newer_than(commit) && other.sent <= accepted)
        .min_by_key(|other| other.acked.unwrap_or(u64::MAX))
        .expect("only a newer commit rules a commit out");
    let evidence = match newer.acked {
        Some(at) if at <= accepted => format!("was acknowledged at {}", seconds(at)),
        _ => format!("was sent at {} and had taken effect", seconds(newer.sent)),
    };
    let (invariant, rival) = if newer.token > commit.token {
        ("fencing", format!("a commit under the higher token {}", newer.token))
    } else {
        ("linearizable", "its successor under the same token".into())
    };
    let sentence = format!(
        "the commit of offset {} under fencing token {} was accepted at {}, although {rival} \
         (offset {}) {evidence}",
        commit.offset,
        commit.token,
        seconds(accepted),
        newer.offset
    );
    (invariant, sentence)
}

fn explain_read(read: &Read, commits: &[Commit], reads: &[Read]) -> String {
    let found = describe_offset(read.found);
    let result = match read.sent {
        RUN_END => format!("the run ended with {found}"),
        _ => format!("the read at {} returned {found}", seconds(read.returned)),
    };
    let source = commits
        .iter()
        .find(|commit| Some(commit.offset) == read.found && commit.sent <= read.returned);
    if read.found.is_some() && source.is_none() {
        return format!("{result}, although no commit of that offset had been accepted");
    }
    // By offset, with the time of the acknowledgement.
    let newer: BTreeMap<i64, Option<u64>> = commits
        .iter()
        .filter(|commit| source.is_none_or(|source| commit.is_newer_than(source)))
        .map(|commit| (commit.offset, commit.acked))
        .collect();
    let missed = newer
        .iter()
        .filter_map(|(offset, acked)| Some((acked.filter(|at| *at < read.sent)?, offset)))
        .max();
    if let Some((acked, offset)) = missed {
        let commit = if source.is_some() { "the newer commit" } else { "the commit" };
        let acked = seconds(acked);
        return format!(
            "{result}, although {commit} of offset {offset} was acknowledged at {acked}"
        );
    }
    let previous = reads
        .iter()
        .filter(|other| other.returned < read.sent)
        .filter(|other| other.found.is_some_and(|offset| newer.contains_key(&offset)))
        .max_by_key(|other| other.returned);
    match previous {
        Some(previous) => format!(
            "{result}, although the read at {} had already returned {}",
            seconds(previous.returned),
            describe_offset(previous.found)
        ),
        None => format!("{result}, which contradicts the commits and reads that overlapped it"),
    }
}

fn describe_offset(offset: Option<i64>) -> String {
    offset.map_or("no offset".into(), |offset| format!("offset {offset}"))
}
