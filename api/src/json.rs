//! JSON of requests and responses.
//!
//! Structs are read from objects only, at every depth. The implementations that serde derives also
//! read a struct from an array, field by field. Then `[3]` would be a valid body for
//! `{"partitions": 3}`.

use crate::{error::ApiError, line::to_line};
use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use baton_api_types::code;
use serde::{
    Deserializer, Serialize,
    de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor},
};
use std::fmt;

/// A JSON response. It ends with a line end, as users of a terminal expect.
pub(crate) struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match to_line(&self.0) {
            Ok(body) => ([(header::CONTENT_TYPE, "application/json")], body).into_response(),
            Err(e) => ApiError::new(code::INTERNAL, e.to_string()).into_response(),
        }
    }
}

/// The text of an error about a value, with the types of JSON instead of those of Rust.
pub(crate) fn in_json_terms(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").map_or(&*text, |(text, _)| text);
    let wrong = text.strip_prefix("invalid type: ").or(text.strip_prefix("invalid value: "));
    let Some((found, expected)) = wrong.and_then(|rest| rest.rsplit_once(", expected ")) else {
        return text.into();
    };
    let integer = |min: i128, max: i128| match found.starts_with("string") {
        true => "an integer without quotes".into(),
        false => format!("an integer from {min} to {max}"),
    };
    let expected = match expected {
        "u16" => integer(0, u16::MAX.into()),
        "u32" => integer(0, u32::MAX.into()),
        "u64" | "usize" => integer(0, u64::MAX.into()),
        "i32" => integer(i32::MIN.into(), i32::MAX.into()),
        "i64" => integer(i64::MIN.into(), i64::MAX.into()),
        "a boolean" => "true or false".into(),
        "a sequence" => "an array".into(),
        "a map" => "an object".into(),
        other => other.to_string(),
    };
    let found = match found {
        "sequence" => "an array".into(),
        "map" => "an object".into(),
        _ if found.starts_with("string") => format!("the {found}"),
        _ => found.split('`').nth(1).unwrap_or(found).to_string(),
    };
    format!("expected {expected}, but found {found}")
}

/// A [`Deserializer`], or a part of one, that reads structs from objects only.
pub(crate) struct ObjectsOnly<T>(pub T);

/// Passes the nested values on.
struct Nested<V> {
    visitor: V,
    /// The value is a struct.
    object: bool,
}
fn nested<V>(visitor: V) -> Nested<V> {
    Nested { visitor, object: false }
}

macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*))*) => { $(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* v: V) -> Result<V::Value, D::Error> {
            self.0.$method($($name,)* v)
        }
    )* };
}
macro_rules! forward_nested {
    ($($method:ident($($name:ident: $type:ty),*))*) => { $(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* v: V) -> Result<V::Value, D::Error> {
            self.0.$method($($name,)* nested(v))
        }
    )* };
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for ObjectsOnly<D> {
    type Error = D::Error;
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(Nested { visitor, object: true })
    }
    forward_nested! {
        deserialize_option()
        deserialize_seq()
        deserialize_map()
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
    }
    // These contain no struct. No enum of a request has content.
    forward! {
        deserialize_any() deserialize_ignored_any() deserialize_identifier()
        deserialize_bool() deserialize_char() deserialize_unit()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64()
        deserialize_f32() deserialize_f64()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_unit_struct(name: &'static str)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Nested<V> {
    type Value = V::Value;
    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        if self.object { f.write_str("an object") } else { self.visitor.expecting(f) }
    }
    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.visitor.visit_unit()
    }
    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.visitor.visit_none()
    }
    fn visit_some<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.visitor.visit_some(ObjectsOnly(value))
    }
    fn visit_newtype_struct<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.visitor.visit_newtype_struct(ObjectsOnly(value))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.visitor.visit_seq(ObjectsOnly(items))
    }
    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<V::Value, A::Error> {
        self.visitor.visit_map(ObjectsOnly(fields))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for ObjectsOnly<S> {
    type Value = S::Value;
    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(ObjectsOnly(value))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for ObjectsOnly<A> {
    type Error = A::Error;
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(ObjectsOnly(seed))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for ObjectsOnly<A> {
    type Error = A::Error;
    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(ObjectsOnly(seed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_api_types::*;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    fn read<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
        T::deserialize(ObjectsOnly(value)).map_err(|e| e.to_string())
    }

    /// Replaces the object at `pointer` by an array of its values, which serde alone accepts.
    fn assert_refuses_arrays<T: DeserializeOwned + Serialize + PartialEq + std::fmt::Debug>(
        body: Value,
        pointers: &[&str],
    ) {
        let expected: T = serde_json::from_value(body.clone()).expect("a valid body");
        assert_eq!(read(&body), Ok(expected));
        for pointer in pointers {
            let mut changed = body.clone();
            let object = changed.pointer_mut(pointer).expect("an object");
            *object = object.as_object().expect("an object").values().cloned().collect();
            let error = read::<T>(&changed).expect_err("an array is no object");
            assert!(error.contains("expected an object"), "{pointer}: {error}");
        }
    }

    #[test]
    fn no_struct_is_read_from_an_array() {
        assert_refuses_arrays::<TopicRequest>(json!({"partitions": 3}), &[""]);
        assert_refuses_arrays::<TopicLayout>(json!({"zones": [["a"]], "weights": [1]}), &[""]);
        assert_refuses_arrays::<GroupConfigPatch>(json!({"offsets.retention.minutes": 5}), &[""]);
        let offset = json!({"topic": "t", "partition": 0, "offset": 1, "metadata": null});
        assert_refuses_arrays::<CommitRequest>(json!({"offsets": [offset]}), &["", "/offsets/0"]);
        let owned = json!([{"topic": "t", "partitions": [0, 1]}]);
        assert_refuses_arrays::<HeartbeatRequest>(
            json!({"member_epoch": 0, "incarnation": "0", "owned": owned}),
            &["", "/owned/0"],
        );
    }
}
