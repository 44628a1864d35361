//! Remembers which topics the upstream has described to a client. While the upstream is away, the
//! client gets Metadata for these only. Without that, a group's leader would reassign its partitions.

use super::{Requests, Session, rights::Right};
use crate::{
    codec::{Message, Reader, Value, messages::MetadataResponse},
    error_codes::NONE,
    frames::{ConnectionError, FRAME_MAX, FrameReader},
    metadata::TopicAnswers,
};
use std::sync::PoisonError;
use tokio::io::AsyncRead;

/// Longer responses are passed on unread. This is enough for about 6,000 partitions.
const READ_MAX: usize = 256 << 10;

impl Session<'_> {
    /// Looks at the upstream's next response, which is Metadata, without consuming it.
    pub(super) async fn note_shown_topics(
        &self,
        version: i16,
        from: &mut FrameReader<impl AsyncRead + Unpin>,
    ) -> Result<(), ConnectionError> {
        if self.gateway.config.upstream.credentials.is_none() {
            return Ok(());
        }
        let length = from.frame_length(FRAME_MAX).await?;
        if length > READ_MAX {
            return Ok(());
        }
        let frame = &from.peek(4 + length).await?[4..4 + length];
        let mut reader = Reader::new(frame, version, version >= MetadataResponse::FIRST_FLEXIBLE);
        i32::read(&mut reader)?; // correlation id
        reader.skip_tagged_fields()?;
        let topics = MetadataResponse::decode(reader.rest(), version)?.topics;
        let mut shown = self.shown_topics.lock().unwrap_or_else(PoisonError::into_inner);
        for topic in topics {
            match topic.name {
                Some(name) if topic.error_code == NONE => shown.insert(name),
                Some(name) => shown.remove(&name),
                None => continue,
            };
        }
        Ok(())
    }
}

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// The upstream's last answers about this client's topics. None if it has no ACLs to apply.
    pub(super) fn remembered_topics(&self) -> Option<TopicAnswers> {
        self.session.gateway.config.upstream.credentials.as_ref()?;
        let shown = self.session.shown_topics.lock().unwrap_or_else(PoisonError::into_inner);
        let asked = self.rights.iter().filter(|((right, _), _)| *right == Right::DescribeTopic);
        let asked = asked.map(|((_, topic), (_, code))| (topic.clone(), *code));
        Some(shown.iter().map(|topic| (topic.clone(), NONE)).chain(asked).collect())
    }
}
