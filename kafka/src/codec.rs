//! Kafka's wire format.
//!
//! [`messages`] has a structure for each request and response that Baton reads or writes, generated
//! from `messages.txt`. One structure serves all versions of a message:
//!
//! - A field that the version does not have is ignored when writing, and has its default after
//!   reading.
//! - `None` in a field that the version does not allow to be null is written as an empty value.
//!
//! Lengths are checked against the received bytes before memory is allocated, and unknown tagged
//! fields are skipped.

pub mod api;
mod header;
mod reader;
#[cfg(test)]
#[expect(dead_code, reason = "the build script uses all of it")]
mod table;
#[cfg(test)]
mod tests;
mod value;
mod writer;

pub use header::{RequestHeader, response_has_tags, write_response_header};
pub use reader::Reader;
pub use value::{Struct, Value};
pub use writer::{TaggedFields, Writer};

use std::ops::RangeInclusive;
use thiserror::Error;

/// Why bytes are not a valid message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    #[error("the message is shorter than its fields")]
    TooShort,
    #[error("a length exceeds the message")]
    Length,
    #[error("a non-nullable field is null")]
    Null,
    #[error("a string is not UTF-8")]
    Utf8,
    #[error("a variable-length number is too long")]
    Varint,
    #[error("version {0} is not supported")]
    Version(i16),
    /// Not a fault of the message, but it closes the connection like one.
    #[error("the leader of the group has not answered a forwarded request")]
    Unanswered,
}

/// The body of a request or response.
pub trait Message: Value + Default {
    /// The number of the API.
    const KEY: i16;
    /// All versions that can be read and written.
    const VERSIONS: RangeInclusive<i16>;
    /// The first version with compact lengths and tagged fields. `i16::MAX` if there is none.
    const FIRST_FLEXIBLE: i16;

    /// How long the quotas of the sender slow the receiver down, ms. 0: not, or not in this message.
    fn throttle_ms(&self) -> i32 {
        0
    }

    /// Reads a message. Bytes after its end are ignored, as Kafka does.
    fn decode(bytes: &[u8], version: i16) -> Result<Self, DecodeError> {
        if !Self::VERSIONS.contains(&version) {
            return Err(DecodeError::Version(version));
        }
        Self::read(&mut Reader::new(bytes, version, version >= Self::FIRST_FLEXIBLE))
    }

    /// Appends the message to `out`. `version` must be one of [`VERSIONS`](Self::VERSIONS).
    fn encode(&self, version: i16, out: &mut Vec<u8>) {
        debug_assert!(Self::VERSIONS.contains(&version), "version {version} of {}", Self::KEY);
        self.write(&mut Writer::new(out, version, version >= Self::FIRST_FLEXIBLE));
    }
}

/// The bytes of a message. `version` must be one of its versions.
pub fn encode<M: Message>(message: &M, version: i16) -> Vec<u8> {
    let mut out = Vec::new();
    message.encode(version, &mut out);
    out
}

/// The body of a request.
pub trait Request: Message {
    type Response: Message;
}

/// The generated structures. A name is that of Kafka's message description; nested structures have
/// the name of the message in front.
#[allow(clippy::all, missing_docs, unused_variables, unused_mut)]
pub mod messages {
    use super::{DecodeError, Message, Reader, Request, Struct, TaggedFields, Value, Writer};
    use std::ops::RangeInclusive;

    /// Reads a message and writes it again.
    #[doc(hidden)]
    pub type Recode = fn(&[u8], i16) -> Result<Vec<u8>, DecodeError>;

    fn recode<M: Message>(bytes: &[u8], version: i16) -> Result<Vec<u8>, DecodeError> {
        let mut out = Vec::new();
        M::decode(bytes, version)?.encode(version, &mut out);
        Ok(out)
    }

    include!(concat!(env!("OUT_DIR"), "/messages.rs"));
}
