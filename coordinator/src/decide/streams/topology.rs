//! Which tasks a topology has, and which topics it needs. Pure functions of the topology and of the
//! topics that exist.

use crate::{
    command::{GroupError, INVALID_TOPOLOGY},
    types::{ids::*, streams::*, topics::TopicMetadata},
};
use std::collections::{BTreeMap, BTreeSet};

/// Numbers of partitions by topic.
type Counts = BTreeMap<TopicName, i32>;

/// What keeps the tasks of a topology from being assigned.
#[derive(Clone, Debug, PartialEq)]
pub enum TopicProblem {
    MissingSources(BTreeSet<TopicName>),
    /// Topics whose numbers of partitions do not fit together, and why.
    WrongPartitions {
        topics: BTreeSet<TopicName>,
        detail: String,
    },
    /// Internal topics that have to be created.
    MissingInternal(BTreeMap<TopicName, InternalTopic>),
}

impl TopicProblem {
    fn wrong(topics: impl IntoIterator<Item = TopicName>, detail: String) -> Self {
        Self::WrongPartitions { topics: topics.into_iter().collect(), detail }
    }
}

/// Refuses a topology that can never work, whatever topics exist.
pub fn check(topology: &Topology) -> Result<(), GroupError> {
    let invalid =
        |detail: String| Err(GroupError::Invalid { field: INVALID_TOPOLOGY.into(), detail });
    for (id, s) in &topology.subtopologies {
        if !s.source_regexes.is_empty() {
            let detail = "regular expressions for source topics are not supported: name the topics";
            return Err(GroupError::Invalid {
                field: "source_topic_regex".into(),
                detail: detail.into(),
            });
        }
        if let Some((topic, _)) = s.changelogs.iter().find(|(_, t)| t.partitions != 0) {
            return invalid(format!(
                "the changelog topic {topic} has a number of partitions: it must have as many as \
                 its subtopology has tasks"
            ));
        }
        if s.inputs().next().is_none() {
            return invalid(format!("subtopology {id} has no source topic"));
        }
    }
    // Any number will do to find loops.
    let sources = topology.subtopologies.values().flat_map(|s| &s.sources);
    let counts = repartition_counts(topology, &sources.map(|t| (t.clone(), 1)).collect());
    let unknown = topology.subtopologies.values().flat_map(|s| s.repartition_sources.keys());
    match unknown.into_iter().find(|t| !counts.contains_key(*t)) {
        Some(topic) => invalid(format!(
            "no subtopology that gets records writes to the repartition topic {topic}"
        )),
        None => Ok(()),
    }
}

/// The tasks of a valid topology: the number of partitions of each subtopology.
pub fn tasks(
    topology: &Topology,
    topics: &BTreeMap<TopicName, TopicMetadata>,
) -> Result<BTreeMap<String, i32>, TopicProblem> {
    let existing: Counts = topics.iter().map(|(t, x)| (t.clone(), x.partitions)).collect();
    let sources = topology.subtopologies.values().flat_map(|s| &s.sources);
    let missing: BTreeSet<TopicName> =
        sources.filter(|t| !existing.contains_key(*t)).cloned().collect();
    if !missing.is_empty() {
        return Err(TopicProblem::MissingSources(missing));
    }
    let mut counts = repartition_counts(topology, &existing);
    for (s, group) in
        topology.subtopologies.values().flat_map(|s| s.copartitioned.iter().map(move |g| (s, g)))
    {
        copartition(topology, s, group, &existing, &mut counts)?;
    }
    let mut tasks = BTreeMap::new();
    let mut internal: BTreeMap<TopicName, InternalTopic> = BTreeMap::new();
    for (id, s) in &topology.subtopologies {
        let count = |t: &TopicName| counts.get(t).or(existing.get(t)).copied();
        let size = s.inputs().filter_map(count).max().unwrap_or(0);
        tasks.insert(id.clone(), size);
        for (name, topic) in &s.repartition_sources {
            let partitions = count(name).unwrap_or(size);
            internal.insert(name.clone(), InternalTopic { partitions, ..topic.clone() });
        }
        // A source topic can be the changelog of a table.
        for (name, topic) in s.changelogs.iter().filter(|(t, _)| !s.sources.contains(*t)) {
            internal.insert(name.clone(), InternalTopic { partitions: size, ..topic.clone() });
        }
    }
    let differs = |(name, topic): &(&TopicName, &InternalTopic)| {
        existing.get(*name).is_some_and(|have| *have != topic.partitions)
    };
    let wrong: Vec<_> = internal.iter().filter(differs).collect();
    if let Some((name, topic)) = wrong.first() {
        let detail = format!(
            "{name} has {} partitions and needs {}: delete the internal topics of the application, \
             or use another application.id",
            existing[*name], topic.partitions
        );
        return Err(TopicProblem::wrong(wrong.iter().map(|(t, _)| (*t).clone()), detail));
    }
    internal.retain(|name, _| !existing.contains_key(name));
    if internal.is_empty() { Ok(tasks) } else { Err(TopicProblem::MissingInternal(internal)) }
}

/// The number of partitions of each repartition topic: the fixed one, or else that of the largest
/// input of the subtopology that writes to it. Topics in a loop have none.
fn repartition_counts(topology: &Topology, existing: &Counts) -> Counts {
    let all = || topology.subtopologies.values();
    let repartition = all().flat_map(|s| &s.repartition_sources);
    let fixed = repartition.filter(|(_, t)| t.partitions != 0);
    let mut counts: Counts = fixed.map(|(name, t)| (name.clone(), t.partitions)).collect();
    // Subtopologies whose inputs are all known come first, so that their largest input counts.
    for needs_all in [true, false] {
        loop {
            let mut found = Counts::new();
            for s in all() {
                let inputs =
                    || {
                        s.sources.iter().filter_map(|t| existing.get(t)).copied().chain(
                            s.repartition_sources.keys().filter_map(|t| counts.get(t)).copied(),
                        )
                    };
                let is_known = !needs_all || inputs().count() == s.inputs().count();
                let Some(size) = inputs().max().filter(|_| is_known) else { continue };
                let open = s.repartition_sinks.iter().filter(|t| !counts.contains_key(*t));
                open.for_each(|t| {
                    let count = found.entry(t.clone()).or_insert(size);
                    *count = size.max(*count);
                });
            }
            if found.is_empty() {
                break;
            }
            counts.extend(found);
        }
    }
    counts
}

/// Gives a copartition group's repartition topics without a fixed size as many partitions as its
/// other topics have.
fn copartition(
    topology: &Topology,
    subtopology: &Subtopology,
    group: &BTreeSet<TopicName>,
    existing: &Counts,
    counts: &mut Counts,
) -> Result<(), TopicProblem> {
    let repartition = |t: &TopicName| {
        let mut all = topology.subtopologies.values();
        subtopology
            .repartition_sources
            .get(t)
            .or_else(|| all.find_map(|s| s.repartition_sources.get(t)))
    };
    let external: Counts = group
        .iter()
        .filter(|t| repartition(t).is_none())
        .filter_map(|t| Some((t.clone(), *existing.get(t)?)))
        .collect();
    let fixed: Counts = group
        .iter()
        .filter_map(|t| Some((t.clone(), repartition(t)?.partitions)))
        .filter(|(_, n)| *n != 0)
        .collect();
    let given = || external.iter().chain(&fixed);
    let size = match given().next() {
        Some((_, first)) => *first,
        None => group.iter().filter_map(|t| counts.get(t)).copied().max().unwrap_or(0),
    };
    if given().any(|(_, n)| *n != size) {
        let sizes: Vec<String> = given().map(|(t, n)| format!("{t} has {n}")).collect();
        let detail = format!(
            "the application joins topics that need equal numbers of partitions: {}",
            sizes.join(", ")
        );
        return Err(TopicProblem::wrong(given().map(|(t, _)| t.clone()), detail));
    }
    for t in group.iter().filter(|t| repartition(t).is_some()) {
        counts.insert(t.clone(), size);
    }
    Ok(())
}
