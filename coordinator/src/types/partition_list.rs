//! Compact encoding of lists of partitions. From feature level 2 on it names each topic once, with
//! the numbers of its partitions: a step of a large group concerns thousands of them.

use super::{encoding, ids::*};
use serde::{Deserialize, Deserializer, Serializer};
use std::borrow::Borrow;

/// For partitions: `#[serde(with = "partition_list")]`.
pub fn serialize<P: Borrow<Partition>, S: Serializer>(list: &[P], s: S) -> Result<S::Ok, S::Error> {
    if encoding::is_level_1() {
        return s.collect_seq(list.iter().map(P::borrow));
    }
    let topics = list.chunk_by(|a, b| a.borrow().topic == b.borrow().topic);
    let topics = topics.map(|part| (&part[0].borrow().topic, numbers(part.iter().map(P::borrow))));
    s.collect_seq(topics.collect::<Vec<_>>())
}

pub fn deserialize<'de, D: Deserializer<'de>, L: FromIterator<Partition>>(
    d: D,
) -> Result<L, D::Error> {
    if encoding::is_level_1() {
        return Ok(Vec::<Partition>::deserialize(d)?.into_iter().collect());
    }
    let topics = Vec::<(TopicName, Vec<i32>)>::deserialize(d)?;
    Ok(topics.into_iter().flat_map(|(topic, numbers)| partitions(topic, numbers)).collect())
}

fn numbers<'a>(list: impl Iterator<Item = &'a Partition>) -> Vec<i32> {
    list.map(|p| p.partition).collect()
}

fn partitions(topic: TopicName, numbers: Vec<i32>) -> impl Iterator<Item = Partition> {
    numbers.into_iter().map(move |partition| Partition { topic: topic.clone(), partition })
}

/// For partitions with tokens: `#[serde(with = "partition_list::with_tokens")]`. Tokens that follow
/// each other are written as the first one.
pub mod with_tokens {
    use super::*;

    pub fn serialize<S: Serializer>(
        list: &[(Partition, FencingToken)],
        s: S,
    ) -> Result<S::Ok, S::Error> {
        if encoding::is_level_1() {
            return s.collect_seq(list);
        }
        let runs = list.chunk_by(|(a, x), (b, y)| a.topic == b.topic && x.0 + 1 == y.0);
        let runs = runs.map(|run| (&run[0].0.topic, run[0].1, numbers(run.iter().map(|(p, _)| p))));
        s.collect_seq(runs.collect::<Vec<_>>())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        d: D,
    ) -> Result<Vec<(Partition, FencingToken)>, D::Error> {
        if encoding::is_level_1() {
            return Deserialize::deserialize(d);
        }
        let runs = Vec::<(TopicName, FencingToken, Vec<i32>)>::deserialize(d)?;
        let tokens = |first: FencingToken| (first.0..).map(FencingToken);
        Ok(runs
            .into_iter()
            .flat_map(|(topic, first, numbers)| partitions(topic, numbers).zip(tokens(first)))
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::encoding::FeatureLevel;
    use serde::Serialize;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Lists {
        #[serde(with = "super")]
        partitions: Vec<Partition>,
        #[serde(with = "with_tokens")]
        tokens: Vec<(Partition, FencingToken)>,
    }

    #[test]
    fn lists_keep_their_order_at_every_level() {
        let p = Partition::new;
        let lists = Lists {
            partitions: vec![p("t", 5), p("t", 1), p("u", 0), p("t", 2)],
            tokens: [("t", 5, 10), ("t", 1, 11), ("t", 2, 13), ("u", 0, 14), ("u", 9, 2)]
                .map(|(t, n, token)| (p(t, n), FencingToken(token)))
                .into(),
        };
        for level in [FeatureLevel::OLDEST, FeatureLevel::NEWEST] {
            let bytes = level.encode_body(&lists);
            assert_eq!(level.decode_body::<Lists>(&bytes).as_ref(), Ok(&lists));
        }
        let tokens = (0..10_000).map(|n| (p("topic", n), FencingToken(n as u64 + 7))).collect();
        let long = Lists { partitions: Vec::new(), tokens };
        assert!(FeatureLevel::NEWEST.encode_body(&long).len() < 31_000);
    }
}
