//! Client for topics, keys, settings and the other administrative requests. It retries on the next
//! node if one does not respond.

use crate::{
    credentials::Credentials,
    error::Error,
    http::{HttpClient, Reply, escape},
};
use baton_api_types::{
    KeyDetails, KeyView, KeysChangeDetails, KeysChangeResponse, KeysPatch, KeysRequest, ListedKey,
    NewKey, Page, code,
};
use hyper::Method;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a key that is to start fresh waits for its old owner.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Serializes a request body.
pub(crate) fn json<T: Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|e| Error::Invalid(e.to_string()))
}
/// Parses the body of a successful response.
pub(crate) fn read<T: DeserializeOwned>(reply: &Reply) -> Result<T, Error> {
    serde_json::from_slice(&reply.body).map_err(|e| Error::Unreadable(e.to_string()))
}

/// Client for administrative requests.
#[derive(Clone)]
pub struct Admin {
    http: HttpClient,
    restores_keys: bool,
}

impl Admin {
    /// `nodes` are the HTTP addresses (`host:port`) of one or more nodes.
    pub fn new<S: Into<String>>(nodes: impl IntoIterator<Item = S>) -> Result<Admin, Error> {
        Admin::with_credentials(nodes, &Credentials::default())
    }
    /// Like `new`, for a cluster with TLS or authentication.
    pub fn with_credentials<S: Into<String>>(
        nodes: impl IntoIterator<Item = S>,
        credentials: &Credentials,
    ) -> Result<Admin, Error> {
        let nodes = nodes.into_iter().map(Into::into).collect();
        Ok(Admin::over(HttpClient::new(nodes, credentials)?))
    }
    pub(crate) fn over(http: HttpClient) -> Admin {
        Admin { http, restores_keys: true }
    }
    /// Returns a client that adds keys in this way. By default, a key that was removed within the
    /// last day gets its offset, value, pool, weight and suspension back. With `false`, it starts
    /// fresh, and the call waits up to 30 s for its last owner to release it.
    #[must_use]
    pub fn restore_keys(&self, restore: bool) -> Admin {
        Admin { restores_keys: restore, ..self.clone() }
    }

    /// Sends a request, and retries it if that is safe. Returns the status and the body, which
    /// is null if empty. Error responses are returned as well; `Err` means that no node responded.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Value), Error> {
        let body = body.map(json).transpose()?;
        match self.http.call(method, path, body, TIMEOUT).await {
            Ok(r) if r.body.is_empty() => Ok((r.status, Value::Null)),
            Ok(r) => Ok((r.status, read(&r)?)),
            Err(Error::Refused(p)) => Ok((
                p.status,
                serde_json::to_value(&*p).map_err(|e| Error::Unreadable(e.to_string()))?,
            )),
            Err(e) => Err(e),
        }
    }
    pub async fn get(&self, path: &str) -> Result<(u16, Value), Error> {
        self.call(Method::GET, path, None).await
    }
    pub async fn put(&self, path: &str, body: &Value) -> Result<(u16, Value), Error> {
        self.call(Method::PUT, path, Some(body)).await
    }
    pub async fn patch(&self, path: &str, body: &Value) -> Result<(u16, Value), Error> {
        self.call(Method::PATCH, path, Some(body)).await
    }
    pub async fn delete(&self, path: &str) -> Result<(u16, Value), Error> {
        self.call(Method::DELETE, path, None).await
    }

    /// Creates a topic or adds partitions to it.
    pub async fn declare_topic(&self, name: &str, partitions: i32) -> Result<(), Error> {
        let body = json(&serde_json::json!({ "partitions": partitions }))?;
        self.http
            .call(Method::PUT, &format!("/v1/topics/{}", escape(name)), Some(body), TIMEOUT)
            .await
            .map(|_| ())
    }

    /// Adds keys, and creates the group if necessary. For an existing key, only the weight changes,
    /// if one is given. Only the `weighted` and `load` assignors use weights.
    pub async fn add_keys<S: Into<String>>(
        &self,
        group: &str,
        names: impl IntoIterator<Item = S>,
        weight: Option<u32>,
    ) -> Result<KeysChangeResponse, Error> {
        let add = names.into_iter().map(|key| NewKey { weight, ..NewKey::named(key) }).collect();
        let body = json(&KeysPatch { add, ..KeysPatch::default() })?;
        Ok(self.change_keys(Method::PATCH, self.change_path(group), body).await?.change)
    }
    /// Like [`add_keys`](Self::add_keys), for keys with values, pools or weights. An existing key
    /// keeps what its spec leaves out. Moving a working key to a pool without members needs `force`.
    /// So does restoring a key that has an offset with another value.
    pub async fn add_key_specs(
        &self,
        group: &str,
        keys: impl IntoIterator<Item = NewKey>,
        force: bool,
    ) -> Result<KeysChangeDetails, Error> {
        let body = json(&KeysPatch { add: keys.into_iter().collect(), ..KeysPatch::default() })?;
        let path = self.change_path(group) + if force { "&force=true" } else { "" };
        self.change_keys(Method::PATCH, path, body).await
    }
    /// Removes keys. Their offsets are kept for a day, in case they return. Unknown names are
    /// ignored.
    pub async fn remove_keys<S: Into<String>>(
        &self,
        group: &str,
        names: impl IntoIterator<Item = S>,
    ) -> Result<KeysChangeResponse, Error> {
        let remove = names.into_iter().map(Into::into).collect();
        let body = json(&KeysPatch { remove, ..KeysPatch::default() })?;
        Ok(self.change_keys(Method::PATCH, self.change_path(group), body).await?.change)
    }
    /// Replaces all keys at once. Without `force` it refuses to remove more than half of them.
    pub async fn replace_keys<S: Into<String>>(
        &self,
        group: &str,
        names: impl IntoIterator<Item = S>,
        force: bool,
    ) -> Result<KeysChangeResponse, Error> {
        let keys = names.into_iter().map(NewKey::named);
        Ok(self.replace_key_specs(group, keys, force).await?.change)
    }
    /// Like [`replace_keys`](Self::replace_keys), for keys as in
    /// [`add_key_specs`](Self::add_key_specs). Changing the values of more than half of the keys
    /// needs `force` too.
    pub async fn replace_key_specs(
        &self,
        group: &str,
        keys: impl IntoIterator<Item = NewKey>,
        force: bool,
    ) -> Result<KeysChangeDetails, Error> {
        let body = json(&KeysRequest { keys: keys.into_iter().map(ListedKey::from).collect() })?;
        self.change_keys(Method::PUT, format!("{}&force={force}", self.change_path(group)), body)
            .await
    }
    /// All keys with their owners, ordered by name.
    pub async fn list_keys(&self, group: &str) -> Result<Vec<KeyView>, Error> {
        Ok(self.list_key_details(group).await?.into_iter().map(|key| key.view).collect())
    }
    /// Like [`list_keys`](Self::list_keys), with values, pools, failures and suspensions.
    pub async fn list_key_details(&self, group: &str) -> Result<Vec<KeyDetails>, Error> {
        let (mut keys, mut path) = (Vec::new(), keys_path(group));
        loop {
            let page: Page<KeyDetails> =
                read(&self.http.call(Method::GET, &path, None, TIMEOUT).await?)?;
            keys.extend(page.items);
            let Some(next) = page.next else { return Ok(keys) };
            path = format!("{}?page={}", keys_path(group), escape(&next));
        }
    }
    fn change_path(&self, group: &str) -> String {
        format!("{}?restore={}", keys_path(group), self.restores_keys)
    }
    async fn change_keys(
        &self,
        method: Method,
        path: String,
        body: Vec<u8>,
    ) -> Result<KeysChangeDetails, Error> {
        let end = Instant::now() + RELEASE_TIMEOUT;
        let mut details: KeysChangeDetails = loop {
            match self.http.call_slowly(method.clone(), &path, body.clone()).await {
                Err(e) if e.code() == Some(code::KEY_NOT_RELEASED) && Instant::now() < end => {
                    tokio::time::sleep(RELEASE_POLL_INTERVAL).await
                }
                result => break read(&result?)?,
            }
        };
        if let Some(restored) = &details.restored {
            details.change.restored = restored.keys.iter().map(|key| key.key.clone()).collect();
            details.change.restored_count = restored.count;
        }
        Ok(details)
    }
}

fn keys_path(group: &str) -> String {
    format!("/v1/groups/{}/keys", escape(group))
}
