//! Watches a client while the response to its group request is outstanding.

use super::{FIRST_FRAME_MAX, Requests, key_and_version};
use crate::{
    codec::{DecodeError, api},
    groups::GroupFuture,
};
use baton_security::Claim;
use std::{future::pending, time::Instant};
use tokio::io::AsyncRead;

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Waits for the response to a request of this API. A parked request releases its claim.
    pub(super) async fn await_response(
        &mut self,
        key: i16,
        response: GroupFuture<'_>,
    ) -> Result<Vec<u8>, DecodeError> {
        let is_heartbeat = matches!(
            key,
            api::HEARTBEAT | api::CONSUMER_GROUP_HEARTBEAT | api::STREAMS_GROUP_HEARTBEAT
        );
        let may_park = is_heartbeat || matches!(key, api::JOIN_GROUP | api::SYNC_GROUP);
        let mut claim = self.claim.take_if(|_| may_park);
        let response = async {
            match key {
                _ if is_heartbeat => self.await_heartbeat(response).await,
                api::JOIN_GROUP => self.await_join(response).await,
                _ => self.await_other(response).await,
            }
        };
        tokio::select! { biased;
            response = response => response,
            never = Claim::release_when_parked(&mut claim) => match never {},
        }
    }

    /// Waits for the response to a heartbeat. Its long poll ends when another request arrives,
    /// because clients get their responses in the order of the requests.
    async fn await_heartbeat(
        &mut self,
        mut response: GroupFuture<'_>,
    ) -> Result<Vec<u8>, DecodeError> {
        let next = tokio::select! { biased;
            next = self.client.peek(1) => next.map(|_| ()),
            response = &mut response => return response,
        };
        self.session.heartbeats.interrupt(next.is_err());
        let response = response.await;
        self.session.heartbeats.resume();
        response
    }

    /// Waits for the response to another request, and notes what that shows about the client.
    pub(super) async fn await_other<F: Future + Unpin>(&mut self, mut response: F) -> F::Output {
        let began = Instant::now();
        self.session.heartbeats.note_request(began);
        let is_unknown = !self.session.heartbeats.is_pipelining();
        let response = tokio::select! { biased;
            Ok(_) = self.client.peek(1), if is_unknown => {
                self.session.heartbeats.note_overlap();
                response.await
            }
            response = &mut response => response,
        };
        self.session.heartbeats.note_response(began.elapsed());
        response
    }

    /// Waits for the response to a classic join, and notes if the client abandons it.
    async fn await_join(&mut self, mut response: GroupFuture<'_>) -> Result<Vec<u8>, DecodeError> {
        tokio::select! { biased;
            () = self.leaves_or_closes() => self.session.heartbeats.interrupt(true),
            response = &mut response => return response,
        }
        let response = response.await;
        self.session.heartbeats.resume();
        response
    }

    async fn leaves_or_closes(&mut self) {
        let mut start = 0;
        while start < FIRST_FRAME_MAX {
            let Ok(bytes) = self.client.peek(start + 8).await else { return };
            let Some((length, frame)) = bytes[start..].split_first_chunk() else { return };
            if key_and_version(frame).0 == api::LEAVE_GROUP {
                return;
            }
            start += 4 + u32::from_be_bytes(*length) as usize;
        }
        pending().await
    }
}
