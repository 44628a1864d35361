//! Lists that are refused while they are read, because a large body of short items would take many
//! times its size.

use serde::{
    Deserialize, Deserializer,
    de::{self, SeqAccess, Visitor},
};
use std::{fmt, marker::PhantomData};

/// The most keys of a group, and the most partitions of a topic.
const ITEMS_MAX: usize = 100_000;
/// The most zones of a partition.
const ZONES_MAX: usize = 16;

struct Limited<T, const MAX: usize>(Vec<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for Limited<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_seq(Items(PhantomData))
    }
}

struct Items<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Items<T, MAX> {
    type Value = Limited<T, MAX>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut all = Vec::new();
        while let Some(item) = items.next_element()? {
            if all.len() == MAX {
                return Err(de::Error::custom(format!("at most {MAX} items are allowed")));
            }
            all.push(item);
        }
        Ok(Limited(all))
    }
}

pub fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(d: D) -> Result<Vec<T>, D::Error> {
    Ok(Limited::<T, ITEMS_MAX>::deserialize(d)?.0)
}

pub fn list_or_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    d: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Option::<Limited<T, ITEMS_MAX>>::deserialize(d)?.map(|list| list.0).unwrap_or_default())
}

pub fn zones<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<Vec<String>>, D::Error> {
    let partitions: Vec<Limited<String, ZONES_MAX>> = list_or_null(d)?;
    Ok(partitions.into_iter().map(|zones| zones.0).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TopicLayout;

    #[test]
    fn a_layout_is_refused_before_the_rest_of_it_is_read() {
        let error = |text: String| serde_json::from_str::<TopicLayout>(&text).unwrap_err();
        for (start, item, max) in [
            (r#"{"zones":["#, "[],", ITEMS_MAX),
            (r#"{"weights":["#, "1,", ITEMS_MAX),
            (r#"{"zones":[["#, r#""a","#, ZONES_MAX),
        ] {
            assert!(error(format!("{start}{}", item.repeat(max))).is_eof());
            assert!(error(format!("{start}{}", item.repeat(max + 1))).is_data());
        }
    }
}
