//! Commits and reads the offsets of a member.

use crate::{
    admin::{json, read},
    error::Error,
    http::{HttpClient, Outgoing, escape},
    partition::Partition,
};
use baton_api_types::{
    CommitOffset, CommitRequest, CommitResponse, CommitResult, CommittedOffset, OffsetsResponse,
    Problem, code, hex128,
};
use hyper::Method;
use std::{
    fmt,
    sync::{Mutex, PoisonError},
    time::Duration,
};

/// An offset to commit. It carries the fencing token of the grant under which the work was done, so
/// that the coordinator rejects late commits from an earlier grant.
#[derive(Clone, Debug, PartialEq)]
pub struct Offset {
    pub partition: Partition,
    pub token: u64,
    pub offset: i64,
    pub metadata: Option<String>,
}

/// Identifies the member in its commits.
#[derive(Clone)]
pub(crate) struct Identity {
    pub member_id: String,
    pub incarnation: u128,
    /// Number of the last commit.
    pub commit_seq: u64,
}

pub(crate) struct Offsets {
    group: String,
    pub http: HttpClient,
    identity: Mutex<Identity>,
}

impl fmt::Debug for Offsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Offsets").finish_non_exhaustive()
    }
}

impl Offsets {
    pub fn new(group: &str, http: HttpClient, identity: Identity) -> Offsets {
        Offsets { group: group.into(), http, identity: Mutex::new(identity) }
    }

    pub fn identity<R>(&self, f: impl FnOnce(&mut Identity) -> R) -> R {
        f(&mut self.identity.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub async fn commit(
        &self,
        offsets: &[Offset],
        limit: Duration,
    ) -> Result<Vec<CommitResult>, Error> {
        // All attempts of a commit have the same number. If a later commit is applied first, a
        // delayed attempt of this one is rejected as stale.
        let identity = self.identity(|i| {
            i.commit_seq += 1;
            i.clone()
        });
        let offsets = offsets.iter().map(|o| CommitOffset {
            topic: Some(o.partition.topic.clone()),
            partition: Some(o.partition.partition),
            token: Some(o.token),
            offset: o.offset,
            metadata: o.metadata.clone(),
            leader_epoch: None,
            key: None,
        });
        let path = format!("/v1/groups/{}/offsets", escape(&self.group));
        let request = |attempt: Duration| {
            let body = CommitRequest {
                member_id: Some(identity.member_id.clone()),
                incarnation: Some(hex128(identity.incarnation)),
                commit_seq: Some(identity.commit_seq),
                timeout_ms: Some((attempt.as_millis() as u64).max(1)),
                offsets: offsets.clone().collect(),
            };
            Ok(Outgoing::new(Method::PUT, &path, Some(json(&body)?)))
        };
        let reply = self.http.call_as_member(request, limit).await?;
        Ok(read::<CommitResponse>(&reply)?.results)
    }

    /// Commits one offset. A rejection is an error with the server's code.
    pub async fn commit_one(
        &self,
        offset: Offset,
        name: &str,
        limit: Duration,
    ) -> Result<(), Error> {
        let result = self.commit(std::slice::from_ref(&offset), limit).await?.pop();
        let result = result.ok_or_else(|| Error::Unreadable("it has no result".into()))?;
        let Some(code) = result.code else { return Ok(()) };
        Err(rejection(code, offset.offset, name))
    }

    pub async fn fetch(
        &self,
        topic: Option<&str>,
        partition: Option<i32>,
        limit: Duration,
    ) -> Result<Vec<CommittedOffset>, Error> {
        let mut path = format!("/v1/groups/{}/offsets", escape(&self.group));
        if let Some(t) = topic {
            path.push_str(&format!("?topic={}", escape(t)));
        }
        if let (Some(_), Some(p)) = (topic, partition) {
            path.push_str(&format!("&partition={p}"));
        }
        self.get(&path, limit).await
    }

    pub async fn fetch_key(
        &self,
        key: &str,
        limit: Duration,
    ) -> Result<Vec<CommittedOffset>, Error> {
        let path = format!("/v1/groups/{}/offsets?key={}", escape(&self.group), escape(key));
        self.get(&path, limit).await
    }

    async fn get(&self, path: &str, limit: Duration) -> Result<Vec<CommittedOffset>, Error> {
        let reply = self.http.call(Method::GET, path, None, limit).await?;
        Ok(read::<OffsetsResponse>(&reply)?.offsets)
    }
}

/// The error for a commit of the partition `name` that was rejected with `code`.
pub(crate) fn rejection(code: String, offset: i64, name: &str) -> Error {
    Error::Refused(Box::new(Problem {
        kind: format!("urn:baton:problem:{}", code.to_ascii_lowercase().replace('_', "-")),
        title: "The offset was not committed".into(),
        detail: format!("offset {offset} of {name} was rejected with {code}"),
        action: "Check the offset, and that the member still owns the partition".into(),
        code,
        ..Problem::new(code::INVALID_FIELD, "")
    }))
}
