//! Compact encoding of lists of moves. From feature level 7 on, consecutive moves between the same
//! members name the members and the topic once.

use super::Moved;
use crate::types::{
    encoding::{self, FeatureLevel},
    ids::*,
};
use serde::{Deserialize, Deserializer, Serializer};

/// The topic, the previous and the next owner, and each partition's number and key.
type Run = (TopicName, Option<MemberId>, Option<MemberId>, Vec<(i32, Option<KeyName>)>);

pub fn serialize<S: Serializer>(list: &[Moved], s: S) -> Result<S::Ok, S::Error> {
    if encoding::current_level() < FeatureLevel::V0_5 {
        return s.collect_seq(list);
    }
    let runs = list.chunk_by(|a, b| {
        a.partition.topic == b.partition.topic && a.from == b.from && a.to == b.to
    });
    let runs = runs.map(|run| {
        let partitions: Vec<_> = run.iter().map(|m| (m.partition.partition, &m.key)).collect();
        (&run[0].partition.topic, &run[0].from, &run[0].to, partitions)
    });
    s.collect_seq(runs.collect::<Vec<_>>())
}

pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<Moved>, D::Error> {
    if encoding::current_level() < FeatureLevel::V0_5 {
        return Vec::deserialize(d);
    }
    let mut list = Vec::new();
    for (topic, from, to, partitions) in Vec::<Run>::deserialize(d)? {
        list.extend(partitions.into_iter().map(|(number, key)| {
            let partition = Partition::new(topic.clone(), number);
            Moved { partition, from: from.clone(), to: to.clone(), key }
        }));
    }
    Ok(list)
}

/// For a list that levels before 5 do not have.
pub mod since_v0_3 {
    use super::*;

    pub fn serialize<S: Serializer>(list: &[Moved], s: S) -> Result<S::Ok, S::Error> {
        if encoding::current_level() < FeatureLevel::V0_3 {
            return s.serialize_unit();
        }
        super::serialize(list, s)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<Moved>, D::Error> {
        if encoding::current_level() < FeatureLevel::V0_3 {
            return <()>::deserialize(d).map(|()| Vec::new());
        }
        super::deserialize(d)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::history::HistoryRecord;

    #[test]
    fn moves_keep_their_order_in_a_third_of_the_space() {
        let member = |n: i32| (n % 3 > 0).then(|| format!("worker-{}", n % 3).into());
        let moved = (0..1_000).rev().map(|n| Moved {
            partition: Partition::new(if n < 450 { "@keys" } else { "orders" }, n),
            from: member(n / 70),
            to: member(n / 110),
            key: (n < 450).then(|| format!("tenant-{n}").into()),
        });
        let moved: Vec<Moved> = moved.collect();
        let record = HistoryRecord { planned: moved.clone(), moved, ..HistoryRecord::default() };
        let [before, after] = [FeatureLevel::V0_4, FeatureLevel::V0_5].map(|level| {
            let bytes = level.encode_body(&record);
            assert!(level.decode_body::<HistoryRecord>(&bytes).unwrap() == record, "{level}");
            bytes.len()
        });
        assert!(after < before / 3, "{after} of {before} bytes");
    }
}
