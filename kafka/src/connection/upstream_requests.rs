//! Requests of Baton on the client's own connection to the upstream, so with the client's rights.

use super::{Pending, Requests};
use crate::{
    codec::{
        Message, Request, RequestHeader, api,
        messages::{ListGroupsRequest, ListGroupsResponseListedGroup as ListedGroup},
    },
    frames::{ConnectionError, with_length},
    upstream::decode_response,
};
use std::{io::ErrorKind, slice};
use tokio::{
    io::{AsyncRead, AsyncWriteExt},
    sync::oneshot,
};

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Sends a request to the upstream and waits for the response.
    pub(super) async fn ask<Q: Request>(
        &mut self,
        request: &Q,
        version: i16,
    ) -> Result<Q::Response, ConnectionError> {
        let mut responses = self.ask_all(slice::from_ref(request), version).await?;
        Ok(responses.pop().ok_or(ErrorKind::ConnectionAborted)?)
    }

    /// The same for several requests, which do not wait for each other's responses.
    pub(super) async fn ask_all<Q: Request>(
        &mut self,
        requests: &[Q],
        version: i16,
    ) -> Result<Vec<Q::Response>, ConnectionError> {
        let mut frames = Vec::new();
        for request in requests {
            self.open_upstream().await?;
            let (sender, frame) = oneshot::channel();
            self.push(Pending::Own(sender)).await?;
            frames.push(frame);
            let client_id = Some("baton".into());
            let header = RequestHeader { key: Q::KEY, version, correlation_id: 0, client_id };
            let frame = with_length(|out| {
                header.write(Q::FIRST_FLEXIBLE, out);
                request.encode(version, out);
            });
            let upstream = self.upstream.as_mut().ok_or(ErrorKind::NotConnected)?;
            upstream.write_all(&frame).await?;
            upstream.flush().await?;
        }
        let mut responses = Vec::new();
        for frame in frames {
            let frame = frame.await.map_err(|_| ErrorKind::ConnectionAborted)?;
            responses.push(decode_response::<Q>(&frame, version, 0)?);
        }
        Ok(responses)
    }

    /// The groups that the broker of this listener coordinates, among them those that Baton has
    /// locked.
    pub(super) async fn upstream_groups(
        &mut self,
        version: i16,
        body: &[u8],
    ) -> Result<Vec<ListedGroup>, ConnectionError> {
        let gateway = self.session.gateway;
        let mut request = ListGroupsRequest::decode(body, version)?;
        let upstream = gateway.upstream();
        let mut keys = upstream.versions(self.session.broker).api_keys.iter();
        let newest = keys.find(|k| k.api_key == api::LIST_GROUPS).map_or(0, |k| k.max_version);
        if !upstream.is_reachable() {
            return Ok(Vec::new());
        }
        // An older upstream has only classic groups, and does not know types.
        let types = std::mem::take(&mut request.types_filter);
        request.types_filter = if newest < 5 { Vec::new() } else { types.clone() };
        let mut groups = self.ask(&request, newest.min(5)).await?.groups;
        if newest < 5 {
            groups.iter_mut().for_each(|g| g.group_type = "classic".into());
            groups.retain(|_| {
                types.is_empty() || types.iter().any(|t| t.eq_ignore_ascii_case("classic"))
            });
        }
        Ok(groups)
    }
}
