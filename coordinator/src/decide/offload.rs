//! Jobs: long computations that run outside the shard. These are the targets, descriptions and
//! offsets of large groups, plans, measured load, and the topics of regular expressions.
//!
//! A job is pure and can run anywhere. The shard decides its result on the group as it is by then.

use super::{
    admin::plan,
    describe::{LeaderTimes, group_view, load_view},
    load::{ClosedSlot, close_slot},
    offsets, regexes,
};
use crate::{
    assign::{NextTarget, load::Measurements, next_target},
    command::{GroupError, PlanChanges, Response},
    load::OpenSlot,
    panics,
    types::{config::Limits, ids::*, state::Group, topics::Metadata},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A job for one group.
#[derive(Clone, Debug)]
pub struct Job {
    pub group: GroupId,
    /// Identifies this run. Only the result of the newest run of its kind is used.
    pub run: u64,
    pub task: Task,
}
#[derive(Clone, Debug)]
pub enum Task {
    /// Computes the target of `epoch`.
    Assign {
        assignor: String,
        epoch: Epoch,
        group: Arc<Group>,
        image: Arc<Metadata>,
        measurements: Measurements,
    },
    /// Adds a slot to the history of the load, and looks for moves whose gain exceeds their price.
    CloseSlot {
        group: Arc<Group>,
        image: Arc<Metadata>,
        open: OpenSlot,
        measurements: Measurements,
    },
    /// Describes the load.
    Load {
        group: Arc<Group>,
        default_assignor: String,
        image: Arc<Metadata>,
        measurements: Measurements,
        per_member: Option<f64>,
        key: Option<KeyName>,
        pool: Option<PoolName>,
    },
    /// Finds the topics that these expressions match.
    Resolve { expressions: BTreeSet<String>, image: Arc<Metadata> },
    /// Describes a large group for operators.
    Describe {
        group: Arc<Group>,
        default_assignor: String,
        times: Box<LeaderTimes>,
        key: Option<KeyName>,
        image: Arc<Metadata>,
    },
    /// Lists the offsets of a large group, or those of one topic.
    Offsets { group: Arc<Group>, topic: Option<TopicName> },
    /// Finds out what would move if the group changed.
    Plan {
        group: Arc<Group>,
        default_assignor: String,
        changes: PlanChanges,
        image: Arc<Metadata>,
        /// The most partitions that the node has memory for.
        partitions_max: u64,
        measurements: Measurements,
    },
}
/// A group has at most one job of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobKind {
    Assign,
    Resolve,
    Slot,
    /// Several can run: each responds to one request.
    Respond,
}

impl JobKind {
    /// The number of kinds. `Respond` stays the last one.
    pub const COUNT: usize = JobKind::Respond as usize + 1;
}

/// The result of a job.
#[derive(Clone, Debug)]
pub struct JobResult {
    pub group: GroupId,
    pub run: u64,
    pub kind: JobKind,
    /// The error is a sentence. After a failed run of the assignor the old target stays in force.
    pub result: Result<JobOutput, String>,
}
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "a job has one result, which is not kept")]
pub enum JobOutput {
    Target { epoch: Epoch, target: Box<NextTarget> },
    Topics { revision: u64, topics: BTreeMap<String, BTreeSet<TopicName>> },
    Slot(Box<ClosedSlot>),
    Response(Result<Response, GroupError>),
}

impl Task {
    /// Whether the job takes so little time and memory that it need not wait for other jobs.
    pub fn is_light(&self, limits: &Limits) -> bool {
        matches!(self, Task::Load { group, .. } if group.size() < limits.offload_from)
    }

    pub fn kind(&self) -> JobKind {
        match self {
            Task::Assign { .. } => JobKind::Assign,
            Task::Resolve { .. } => JobKind::Resolve,
            Task::CloseSlot { .. } => JobKind::Slot,
            Task::Describe { .. }
            | Task::Offsets { .. }
            | Task::Plan { .. }
            | Task::Load { .. } => JobKind::Respond,
        }
    }
}
impl Job {
    /// Runs the job. This can take seconds.
    pub fn run(self) -> JobResult {
        let Job { group, run, task } = self;
        let kind = task.kind();
        let result = match task {
            Task::Assign { assignor, epoch, group, image, measurements } => {
                let output = |target| JobOutput::Target { epoch, target: Box::new(target) };
                next_target(&assignor, &group, &image, &measurements).map(output)
            }
            Task::CloseSlot { group, image, open, measurements } => {
                let closed = panics::catch(|| close_slot(&group, &image, &open, measurements));
                closed
                    .map(|c| JobOutput::Slot(Box::new(c)))
                    .map_err(|_| "the assignor load failed".into())
            }
            Task::Load { group, default_assignor, image, measurements, per_member, key, pool } => {
                let view = load_view(
                    &group,
                    &default_assignor,
                    &image,
                    &measurements,
                    per_member,
                    key,
                    pool.as_ref(),
                );
                Ok(JobOutput::Response(Ok(Response::Load(Box::new(view)))))
            }
            Task::Resolve { expressions, image } => {
                let topics = expressions
                    .into_iter()
                    .map(|e| {
                        let found = regexes::resolve(&e, &image);
                        (e, found)
                    })
                    .collect();
                Ok(JobOutput::Topics { revision: image.revision, topics })
            }
            Task::Describe { group: g, default_assignor, times, key, image } => {
                let view = group_view(&group, &g, &default_assignor, &times, &image, key.as_ref());
                Ok(JobOutput::Response(Ok(Response::Group(Box::new(view)))))
            }
            Task::Offsets { group, topic } => {
                Ok(JobOutput::Response(Ok(offsets::list(&group, topic.as_ref(), None))))
            }
            Task::Plan {
                group: g,
                default_assignor,
                changes,
                image,
                partitions_max,
                measurements,
            } => {
                let planned = plan(
                    &group,
                    &g,
                    &default_assignor,
                    &image,
                    &changes,
                    partitions_max,
                    &measurements,
                );
                Ok(JobOutput::Response(planned.map(|p| Response::Plan(Box::new(p)))))
            }
        };
        JobResult { group, run, kind, result }
    }
}
