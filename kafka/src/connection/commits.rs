//! Answers a connection's queued commits as one batch.

use super::{Requests, key_and_version};
use crate::{
    codec::{RequestHeader, api, messages::first_flexible},
    frames::{BUFFERED_FRAME_MAX, ConnectionError},
};
use baton_security::Claim;
use futures_util::FutureExt;
use tokio::io::AsyncRead;

/// The commits that follow the first one take at most this many bytes: about 2,000 small ones.
const FOLLOWING_MAX: usize = 256 << 10;

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Answers the next request, an OffsetCommit, and those that have arrived right behind it.
    pub(super) async fn commits(&mut self, version: i16) -> Result<(), ConnectionError> {
        let mut frames = vec![self.read_frame(BUFFERED_FRAME_MAX).await?];
        let mut claim = self.session.gateway.config.budget.open_claim(FOLLOWING_MAX);
        let mut bytes = 0;
        while let Some(Some(frame)) = self.next_commit(version, bytes, &mut claim).now_or_never() {
            bytes += frame.len();
            frames.push(frame);
        }
        let flexible = first_flexible(api::OFFSET_COMMIT);
        let (mut headers, mut requests) = (Vec::new(), Vec::new());
        for frame in &frames {
            let (header, body) = RequestHeader::read(frame, flexible)?;
            requests.push(self.authorize(&header, body).await?);
            headers.push(header);
        }
        if frames.len() > 1 {
            self.session.heartbeats.note_overlap();
        }
        let groups = &self.session.gateway.groups;
        let responses = self.await_other(groups.respond_to_commits(requests)).await?;
        for (header, response) in headers.iter().zip(responses) {
            self.answer_with(header, flexible, &response).await?;
        }
        Ok(())
    }

    /// The next frame, if it is such a commit and fits behind `bytes`. Consumes nothing unless it
    /// returns one, so it may be dropped.
    async fn next_commit(
        &mut self,
        version: i16,
        bytes: usize,
        claim: &mut Claim,
    ) -> Option<Vec<u8>> {
        let length = self.client.frame_length(FOLLOWING_MAX - bytes).await.ok()?;
        let start = self.client.peek(8).await.ok()?;
        if length < 8 || key_and_version(&start[4..]) != (api::OFFSET_COMMIT, version) {
            return None;
        }
        claim.grow_to(bytes + length).await.ok()?;
        self.client.frame(length).await.ok()
    }
}
