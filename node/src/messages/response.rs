//! Decodes responses. That of a forwarded read can be as large as the state budget, so its bytes are
//! freed while it is decoded. Otherwise the node would hold it twice. Small responses take the same
//! path, because each kind of reader compiles a decoder of its own for every type.

use super::peer::{self, PeerResponse};
use baton_coordinator::types::encoding::{decode_from, decode_level_1};
use std::io::{self, Read};

/// The size and alignment of what is freed at once: a huge page.
const STEP: usize = 2 << 20;

pub fn decode(bytes: Vec<u8>) -> Option<PeerResponse> {
    if peer::has_level(&bytes) {
        return decode_from(Draining::new(bytes));
    }
    match decode_level_1(&bytes).ok()? {
        PeerResponse::Pong(mut status) => {
            let message = PeerResponse::Pong(status.clone());
            peer::read_rest(&mut status, &message, &bytes);
            Some(PeerResponse::Pong(status))
        }
        response => Some(response),
    }
}

/// Returns the pages that have been read to the system.
struct Draining {
    bytes: Vec<u8>,
    position: usize,
    /// The start of the next pages to free.
    kept_from: usize,
}

impl Draining {
    fn new(bytes: Vec<u8>) -> Draining {
        let address = bytes.as_ptr().addr();
        Draining { bytes, position: 0, kept_from: address.next_multiple_of(STEP) - address }
    }
}

impl Read for Draining {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = (&self.bytes[self.position..]).read(out)?;
        self.position += count;
        while self.kept_from + STEP <= self.position {
            let pages = &mut self.bytes[self.kept_from..][..STEP];
            // SAFETY: these are whole pages of the vector, and the call at most sets them to zero.
            // If it fails, they are freed with the vector.
            unsafe { libc::madvise(pages.as_mut_ptr().cast(), STEP, libc::MADV_DONTNEED) };
            self.kept_from += STEP;
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_coordinator::types::encoding::FeatureLevel;

    #[test]
    fn a_response_is_decoded_only_if_it_is_whole() {
        for length in [0, STEP - 20, 3 * STEP + 1] {
            let text = "abcdefg".repeat(length / 7);
            let response = PeerResponse::NotExecuted(text.clone());
            let bytes = peer::encode(FeatureLevel::OLDEST_SERVED, &response);
            assert!(decode(bytes[..bytes.len() - 1].to_vec()).is_none());
            assert!(matches!(decode(bytes), Some(PeerResponse::NotExecuted(t)) if t == text));
        }
    }

    /// Linux replaces a freed page with zeros.
    #[test]
    #[cfg(target_os = "linux")]
    fn only_what_has_been_read_is_freed() {
        let (mut source, mut read) = (Draining::new(vec![1; 5 * STEP]), vec![0; 4 * STEP - 1]);
        read.chunks_mut(100_000).for_each(|chunk| source.read_exact(chunk).unwrap());
        assert!(!read.contains(&0) && !source.bytes[read.len()..].contains(&0));
        assert!(source.bytes.iter().filter(|byte| **byte == 0).count() >= 2 * STEP);
    }
}
