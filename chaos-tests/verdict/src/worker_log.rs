//! The log that a worker process writes about its members, as text.

use std::{fmt, str::FromStr};

/// The records of one process in the order of writing.
#[derive(Clone, Debug, Default)]
pub struct WorkerLog {
    pub records: Vec<WorkerRecord>,
    pub killed_at: Option<u64>,
}

/// One line of a worker's log. The worker writes each line with one `write`, so a kill loses only
/// events that have not happened yet.
#[derive(Clone, Debug, PartialEq)]
pub enum WorkerRecord {
    /// The member may use the partition from `at` on, under this token.
    Grant { at: u64, member: String, partition: String, token: u64 },
    /// The member has stopped using the partition.
    Stop { at: u64, member: String, partition: String, token: u64 },
    /// A heartbeat response renewed the lease. Without another one the member's beliefs end at
    /// `deadline`.
    Lease { at: u64, member: String, deadline: u64 },
    /// The member checked its lease and then used the partition.
    Use { at: u64, member: String, partition: String, token: u64 },
    /// The member lost its partitions without a request to give them up. `why` is the reason that
    /// the client reports.
    Fenced { at: u64, member: String, why: String },
    /// A commit was acknowledged.
    Acked { at: u64, member: String, partition: String, token: u64, offset: i64 },
    /// The member sends a commit. `call` is unique for each request of the member; `seq` grows with
    /// every commit.
    CommitSent {
        at: u64,
        member: String,
        call: u64,
        partition: String,
        token: u64,
        seq: u64,
        offset: i64,
    },
    /// The member sends a request for a committed offset.
    FetchSent { at: u64, member: String, call: u64, partition: String },
    /// The response to a commit or fetch. Calls without a response or with an unknown outcome have
    /// no such record.
    CallAnswered { at: u64, member: String, call: u64, partition: String, result: OffsetResult },
}

impl WorkerRecord {
    pub fn member(&self) -> &str {
        match self {
            WorkerRecord::Grant { member, .. }
            | WorkerRecord::Stop { member, .. }
            | WorkerRecord::Lease { member, .. }
            | WorkerRecord::Use { member, .. }
            | WorkerRecord::Fenced { member, .. }
            | WorkerRecord::Acked { member, .. }
            | WorkerRecord::CommitSent { member, .. }
            | WorkerRecord::FetchSent { member, .. }
            | WorkerRecord::CallAnswered { member, .. } => member,
        }
    }
}

/// The response to a commit or fetch for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetResult {
    Accepted,
    Refused,
    Found(i64),
    None,
}

impl fmt::Display for WorkerRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WorkerRecord::Grant { at, member, partition, token } => {
                write!(f, "grant {at} {member} {partition} {token}")
            }
            WorkerRecord::Stop { at, member, partition, token } => {
                write!(f, "stop {at} {member} {partition} {token}")
            }
            WorkerRecord::Lease { at, member, deadline } => {
                write!(f, "lease {at} {member} {deadline}")
            }
            WorkerRecord::Use { at, member, partition, token } => {
                write!(f, "use {at} {member} {partition} {token}")
            }
            WorkerRecord::Fenced { at, member, why } => write!(f, "fenced {at} {member} {why}"),
            WorkerRecord::Acked { at, member, partition, token, offset } => {
                write!(f, "acked {at} {member} {partition} {token} {offset}")
            }
            WorkerRecord::CommitSent { at, member, call, partition, token, seq, offset } => {
                write!(f, "commit {at} {member} {call} {partition} {token} {seq} {offset}")
            }
            WorkerRecord::FetchSent { at, member, call, partition } => {
                write!(f, "fetch {at} {member} {call} {partition}")
            }
            WorkerRecord::CallAnswered { at, member, call, partition, result } => match result {
                OffsetResult::Accepted => {
                    write!(f, "response {at} {member} {call} {partition} accepted")
                }
                OffsetResult::Refused => {
                    write!(f, "response {at} {member} {call} {partition} refused")
                }
                OffsetResult::None => write!(f, "response {at} {member} {call} {partition} none"),
                OffsetResult::Found(offset) => {
                    write!(f, "response {at} {member} {call} {partition} found {offset}")
                }
            },
        }
    }
}

impl FromStr for WorkerRecord {
    type Err = String;
    fn from_str(line: &str) -> Result<WorkerRecord, String> {
        let fields: Vec<&str> = line.split(' ').collect();
        let number = |i: usize| {
            fields
                .get(i)
                .and_then(|w| w.parse::<u64>().ok())
                .ok_or_else(|| format!("{line:?}: field {i} is not a number"))
        };
        let field = |i: usize| {
            fields
                .get(i)
                .map(|w| w.to_string())
                .ok_or_else(|| format!("{line:?}: field {i} is missing"))
        };
        let (at, member) = (number(1)?, field(2)?);
        match fields[0] {
            "grant" => {
                Ok(WorkerRecord::Grant { at, member, partition: field(3)?, token: number(4)? })
            }
            "stop" => {
                Ok(WorkerRecord::Stop { at, member, partition: field(3)?, token: number(4)? })
            }
            "lease" => Ok(WorkerRecord::Lease { at, member, deadline: number(3)? }),
            "use" => Ok(WorkerRecord::Use { at, member, partition: field(3)?, token: number(4)? }),
            "fenced" => Ok(WorkerRecord::Fenced { at, member, why: field(3)? }),
            "acked" => Ok(WorkerRecord::Acked {
                at,
                member,
                partition: field(3)?,
                token: number(4)?,
                offset: number(5)? as i64,
            }),
            "commit" => Ok(WorkerRecord::CommitSent {
                at,
                member,
                call: number(3)?,
                partition: field(4)?,
                token: number(5)?,
                seq: number(6)?,
                offset: number(7)? as i64,
            }),
            "fetch" => {
                Ok(WorkerRecord::FetchSent { at, member, call: number(3)?, partition: field(4)? })
            }
            "response" => {
                let result = match fields.get(5) {
                    Some(&"accepted") => OffsetResult::Accepted,
                    Some(&"refused") => OffsetResult::Refused,
                    Some(&"none") => OffsetResult::None,
                    Some(&"found") => OffsetResult::Found(number(6)? as i64),
                    _ => return Err(format!("{line:?}: field 5 is not a result")),
                };
                Ok(WorkerRecord::CallAnswered {
                    at,
                    member,
                    call: number(3)?,
                    partition: field(4)?,
                    result,
                })
            }
            _ => Err(format!("{line:?} is not a record")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_record_parses_to_the_same_record() {
        for line in [
            "grant 1 m t:0 7",
            "stop 1 m t:0 7",
            "lease 1 m 9",
            "use 1 m t:0 7",
            "fenced 1 m Lapsed",
            "acked 1 m t:0 7 42",
            "commit 1 m 3 t:0 7 4 42",
            "fetch 1 m 4 t:0",
            "response 2 m 3 t:0 accepted",
            "response 2 m 3 t:0 refused",
            "response 2 m 4 t:0 none",
            "response 2 m 4 t:0 found 42",
        ] {
            assert_eq!(line.parse::<WorkerRecord>().unwrap().to_string(), line);
        }
        for bad in [
            "",
            "grant",
            "grant x m t:0 7",
            "grant 1 m t:0",
            "nope 1 m",
            "response 1 m 3 t:0 maybe",
        ] {
            assert!(bad.parse::<WorkerRecord>().is_err(), "{bad}");
        }
    }
}
