//! The body of a response to a read, in chunks.

use crate::error::ApiError;
use axum::body::Bytes;
use baton_api_types::code;
use serde::Serialize;
use std::io::{self, Write};

/// A long body has chunks of about this size, so that it is never copied to grow.
pub const CHUNK_BYTES: usize = 64 << 10;
const JSON: &str = "application/json";

pub struct Payload {
    pub content_type: &'static str,
    /// None if it is not known in advance.
    pub length: Option<usize>,
    /// The memory that the body takes until it is sent.
    pub held_bytes: usize,
    pub chunks: Box<dyn Iterator<Item = Bytes> + Send>,
}

impl Payload {
    /// JSON that ends with a newline, as users of a terminal expect.
    pub fn json(value: &impl Serialize) -> Result<Payload, ApiError> {
        let mut writer = ChunkWriter::default();
        serde_json::to_writer(&mut writer, value).map_err(not_json)?;
        writer.last.push(b'\n');
        writer.full.push(writer.last.into());
        Ok(Payload::complete(JSON, writer.full))
    }

    pub fn complete(content_type: &'static str, chunks: Vec<Bytes>) -> Payload {
        let length = chunks.iter().map(Bytes::len).sum();
        let chunks = Box::new(chunks.into_iter());
        Payload { content_type, length: Some(length), held_bytes: length, chunks }
    }

    /// An object with one field, which is a list. Its items are converted while the client reads
    /// them, for a list whose JSON can be much larger than its items.
    pub fn json_list<T: Clone + Send + 'static, J: Serialize + 'static>(
        field: &str,
        items: Vec<T>,
        convert: fn(T) -> J,
    ) -> Result<Payload, ApiError> {
        const END: &[u8] = b"]}\n";
        let start = format!("{{\"{field}\":[");
        let mut counter = Counter(start.len() + items.len().saturating_sub(1) + END.len());
        for item in &items {
            serde_json::to_writer(&mut counter, &convert(item.clone())).map_err(not_json)?;
        }
        let mut items = items.into_iter().enumerate();
        let mut next = Some(start.into_bytes());
        let chunks = std::iter::from_fn(move || {
            let mut chunk = next.take()?;
            for (index, item) in items.by_ref() {
                if index > 0 {
                    chunk.push(b',');
                }
                serde_json::to_writer(&mut chunk, &convert(item)).ok()?;
                if chunk.len() >= CHUNK_BYTES {
                    next = Some(Vec::new());
                    return Some(chunk.into());
                }
            }
            chunk.extend_from_slice(END);
            Some(chunk.into())
        });
        let (length, chunks) = (counter.0, Box::new(chunks));
        Ok(Payload { content_type: JSON, length: Some(length), held_bytes: length, chunks })
    }
}

fn not_json(error: serde_json::Error) -> ApiError {
    ApiError::new(code::INTERNAL, error.to_string())
}

#[derive(Default)]
struct ChunkWriter {
    full: Vec<Bytes>,
    last: Vec<u8>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.last.len() + bytes.len() > CHUNK_BYTES {
            self.full
                .push(std::mem::replace(&mut self.last, Vec::with_capacity(CHUNK_BYTES)).into());
        }
        self.last.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Counts the bytes that are written to it.
struct Counter(usize);

impl Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::to_line;
    use serde_json::json;

    #[test]
    fn chunks_add_up_to_the_json_and_to_the_stated_length() {
        for (count, width) in [(0, 0), (1, 3), (1, CHUNK_BYTES), (3, 2 * CHUNK_BYTES), (9_000, 7)] {
            let items = vec!["\u{1}ä".repeat(width); count];
            let whole = json!({ "items": items });
            for payload in [Payload::json(&whole), Payload::json_list("items", items, |item| item)]
            {
                let payload = payload.unwrap();
                let body = Vec::from_iter(payload.chunks).concat();
                assert!(body == to_line(&whole).unwrap(), "{count} items of {width}");
                assert_eq!(payload.length, Some(body.len()));
            }
        }
    }
}
