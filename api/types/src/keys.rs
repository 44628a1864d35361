//! Requests and responses for the named keys of a group.

use crate::{
    OwnerState, StallView, Suspension,
    limited::{list, list_or_null},
};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::fmt;

/// The topic whose partitions are the keys of a group. No other topic can have this name.
pub const KEYS_TOPIC: &str = "@keys";
/// Maximum number of keys of a group, and of each list in a request.
pub const KEYS_MAX: usize = 100_000;

/// Body of `PATCH /v1/groups/{group}/keys`. The change is atomic and idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeysPatch {
    /// Keys to add. For an existing key, only the given fields change.
    #[serde(default, deserialize_with = "list_or_null")]
    pub add: Vec<NewKey>,
    /// Keys to remove. They can be restored for a day. Unknown keys are ignored.
    #[serde(default, deserialize_with = "list_or_null")]
    pub remove: Vec<String>,
    /// Keys to take from their owners until they are resumed, at most 1,000. They keep their
    /// offsets and weights. An unknown key fails the request with UNKNOWN_KEY.
    #[serde(default, deserialize_with = "list_or_null", skip_serializing_if = "Vec::is_empty")]
    pub suspend: Vec<String>,
    /// Keys to assign again. An unknown key fails the request with UNKNOWN_KEY.
    #[serde(default, deserialize_with = "list_or_null", skip_serializing_if = "Vec::is_empty")]
    pub resume: Vec<String>,
    /// Why the keys in `suspend` are suspended, in at most 249 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A key to add.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewKey {
    /// Any text of 1 to 249 bytes without control characters.
    pub key: String,
    /// The load of the key relative to the others; 1 if never set. Used by the `weighted` assignor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// Configuration for the key's owner, such as a URL: at most 1,024 bytes, without control
    /// characters other than tabs and line ends. A new value restarts the key, and an empty one
    /// removes the value. Callers who may not join the group see its credentials masked. The
    /// masked form of the stored value changes nothing, and any other masked value is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Only members that serve this pool get the key; `default` if never set. 1 to 249 letters,
    /// digits, `.`, `_` and `-`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
}

impl NewKey {
    /// A key that leaves its weight, value and pool as they are.
    pub fn named(key: impl Into<String>) -> NewKey {
        NewKey { key: key.into(), ..NewKey::default() }
    }
}

/// A key in a list: its name, or an object that can also set its weight, value and pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(untagged)]
pub enum ListedKey {
    Name(String),
    Object(NewKey),
}

impl From<NewKey> for ListedKey {
    fn from(new: NewKey) -> ListedKey {
        match new {
            NewKey { key, weight: None, value: None, pool: None } => ListedKey::Name(key),
            new => ListedKey::Object(new),
        }
    }
}

impl From<ListedKey> for NewKey {
    fn from(listed: ListedKey) -> NewKey {
        match listed {
            ListedKey::Name(key) => NewKey::named(key),
            ListedKey::Object(new) => new,
        }
    }
}

// The derived code would buffer each item, and hide what is wrong with an object.
impl<'de> Deserialize<'de> for ListedKey {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<ListedKey, D::Error> {
        struct Item;
        impl<'de> Visitor<'de> for Item {
            type Value = ListedKey;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or an object")
            }
            fn visit_str<E: de::Error>(self, name: &str) -> Result<ListedKey, E> {
                Ok(ListedKey::Name(name.into()))
            }
            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<ListedKey, A::Error> {
                NewKey::deserialize(MapAccessDeserializer::new(fields)).map(ListedKey::Object)
            }
        }
        d.deserialize_any(Item)
    }
}

/// Body of `PUT /v1/groups/{group}/keys`, which replaces all keys at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeysRequest {
    /// All keys of the group. Existing keys keep their owners and offsets, and whatever their
    /// items leave out.
    #[serde(deserialize_with = "list")]
    pub keys: Vec<ListedKey>,
}

/// Query of `PUT /v1/groups/{group}/keys`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetKeysQuery {
    /// As in [`PatchKeysQuery`]. Also allows the request to remove more than half of the keys, or
    /// to change their values.
    #[serde(default)]
    pub force: bool,
    /// Only reports what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// As in [`PatchKeysQuery`].
    #[serde(default = "restores_by_default")]
    pub restore: bool,
}

/// Query of `PATCH /v1/groups/{group}/keys`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PatchKeysQuery {
    /// Allows the request to move a key with an owner to a pool without members, and to restore a
    /// key with another value.
    #[serde(default)]
    pub force: bool,
    /// Only reports what would change.
    #[serde(default)]
    pub dry_run: bool,
    /// Added keys get back what they had when they were removed.
    #[serde(default = "restores_by_default")]
    pub restore: bool,
    /// Has no effect. Some clients add it to every request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_meta_revision: Option<u64>,
}

fn restores_by_default() -> bool {
    true
}

/// The result of changing keys. Each list has at most 1,000 names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeysChangeResponse {
    /// Number of keys afterwards.
    pub count: u64,
    /// The added keys, up to the list limit.
    pub added: Vec<String>,
    /// Number of new keys.
    pub added_count: u64,
    /// The removed keys, up to the list limit.
    pub removed: Vec<String>,
    /// Number of removed keys.
    pub removed_count: u64,
    /// The existing keys whose weight changed, up to the list limit.
    pub reweighted: Vec<String>,
    /// Number of existing keys whose weight changed.
    pub reweighted_count: u64,
    /// The added keys that got back what they had when they were removed, up to the list limit.
    // `baton-client` takes this field and the next from `KeysChangeDetails::restored`.
    #[serde(skip)]
    pub restored: Vec<String>,
    /// Number of restored keys.
    #[serde(skip)]
    pub restored_count: u64,
}

/// The result of changing keys. Each list has at most 1,000 names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "KeysChangeResponse"))]
pub struct KeysChangeDetails {
    #[serde(flatten)]
    pub change: KeysChangeResponse,
    /// The keys that this request has suspended; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspended: Vec<String>,
    /// The resumed keys, up to the list limit; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resumed: Vec<String>,
    /// Number of resumed keys; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed_count: Option<u64>,
    /// True if the removed keys can be restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removed_kept: bool,
    /// The added keys that were restored, without the values and pools that the request has
    /// replaced; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RemovedKeys>,
    /// The added keys that start fresh because of `restore=false`, with what they had; absent if
    /// there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_restored: Option<RemovedKeys>,
    /// The existing keys whose value changed, up to the list limit; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<String>,
    /// Number of existing keys whose value changed; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_count: Option<u64>,
    /// The existing keys whose pool changed, up to the list limit; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moved: Vec<String>,
    /// Number of existing keys whose pool changed; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_count: Option<u64>,
    /// In a dry run, why the change would fail with FORCE_REQUIRED; absent if it would not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs_force: Option<String>,
    /// The pools of added keys that no member serves; absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unserved_pools: Vec<String>,
}

/// Keys as they were when they were removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RemovedKeys {
    /// Number of keys.
    pub count: u64,
    /// The first 1,000 by name.
    pub keys: Vec<RemovedKey>,
}

/// A key as it was when it was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RemovedKey {
    /// Key name.
    pub key: String,
    /// Used by the `weighted` assignor.
    pub weight: u32,
    /// The last committed offset; null if there was none.
    pub offset: Option<i64>,
    /// True if the key was suspended.
    pub suspended: bool,
    /// Time of the removal, as Unix time in milliseconds; 0 if it is unknown.
    pub removed_at_ms: u64,
    /// The key's value; absent if it had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// True if `value` has asterisks in the place of a credential, because the caller may not join
    /// the group; absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub value_masked: bool,
    /// The key's pool; absent for the default pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
}

/// Query of `GET /v1/keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeySearchQuery {
    #[serde(default)]
    pub search: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// The keys that a search has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeySearchResponse {
    /// The shortest names first, and so exact matches before all others.
    pub items: Vec<FoundKey>,
    /// True if more keys match, or if some groups could not be searched.
    pub more: bool,
}

/// A key with its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FoundKey {
    /// Group id.
    pub group: String,
    /// Key name.
    pub key: String,
}

/// Query of `GET /v1/groups/{group}/keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeysQuery {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// The `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
}

/// Query of `GET /v1/groups/{group}/removed-keys`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemovedKeysQuery {
    pub prefix: Option<String>,
    pub page: Option<String>,
    pub limit: Option<u32>,
}

/// A key with its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyView {
    /// Key name.
    pub key: String,
    /// Its number: the key is this partition of the topic `@keys`.
    pub partition: i32,
    /// Used by the `weighted` assignor.
    pub weight: u32,
    /// Whether the key is in use, being revoked, held for a removed member, or free.
    pub state: OwnerState,
    /// The owner; null if the key has none.
    pub member_id: Option<String>,
    /// Where the owner accepts requests; null if it has not advertised an address or is not
    /// running.
    pub address: Option<String>,
    /// The owner's fencing token.
    pub token: Option<u64>,
    /// The committed offset; null if there is none.
    pub offset: Option<i64>,
}

/// A key with its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "KeyView"))]
pub struct KeyDetails {
    #[serde(flatten)]
    pub view: KeyView,
    /// Set while the key is loading or failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<StallView>,
    /// Set while the key is suspended. Its last owner has stopped once `state` is `free`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Suspension>,
    /// The key's value; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// True if `value` has asterisks in the place of a credential, because the caller may not join
    /// the group; absent otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub value_masked: bool,
    /// The key's pool; absent for the default pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
}
