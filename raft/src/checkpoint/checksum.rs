//! The checksum of one pair of a checkpoint.

/// A checkpoint's checksum is the sum over its pairs, so pairs can be added and removed in any
/// order.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct PairChecksum {
    crc: u32,
    key_length: u64,
    value_length: u64,
}

impl PairChecksum {
    pub(super) fn of(key: &[u8], value: &[u8]) -> PairChecksum {
        let crc = crc32c::crc32c_append(crc32c::crc32c(key), value);
        PairChecksum { crc, key_length: key.len() as u64, value_length: value.len() as u64 }
    }

    /// Adds the next part of the value.
    pub(super) fn append(&mut self, part: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, part);
        self.value_length += part.len() as u64;
    }

    /// The pair's term in the sum.
    pub(super) fn term(self) -> u64 {
        let mut z =
            (u64::from(self.crc) << 32 | (self.value_length & 0xffff_ffff)) ^ self.key_length << 56;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
