//! Versions of group requests that Kafka 4 has removed, and that older upstreams still offer.

use crate::codec::{DecodeError, Reader, RequestHeader, Value, api};

/// The APIs whose versions before those of the table of messages are offered if the upstream has
/// them.
pub const WITH_OLD_VERSIONS: [i16; 3] =
    [api::OFFSET_COMMIT, api::OFFSET_FETCH, api::DESCRIBE_CONFIGS];

/// Whether the request goes to the upstream as it is. In version 0, offsets are stored in ZooKeeper
/// and no coordinator is involved, and groups have no settings.
pub fn is_for_upstream(key: i16, version: i16) -> bool {
    version == 0 && WITH_OLD_VERSIONS.contains(&key)
}

/// Translates a frame with OffsetCommit 1 to version 2, which has the same response. A retention
/// time for the request replaces the timestamp of each offset; Baton uses neither.
pub fn upgrade_commit(frame: &[u8]) -> Result<Vec<u8>, DecodeError> {
    const DEFAULT_RETENTION: i64 = -1;
    let (header, body) = RequestHeader::read(frame, i16::MAX)?;
    let (mut out, mut r) = (Vec::new(), Reader::new(body, 1, false));
    RequestHeader { version: 2, ..header }.write(i16::MAX, &mut out);
    let mut kept = r.rest();
    // Copies what has been read since the last call, then skips some bytes.
    let mut copy_and_skip = |r: &mut Reader<'_>, out: &mut Vec<u8>, skipped: usize| {
        let length = kept.len() - r.rest().len();
        out.extend_from_slice(&kept[..length]);
        r.take(skipped)?;
        kept = &kept[length + skipped..];
        Ok::<(), DecodeError>(())
    };
    r.skip_string()?; // group
    r.take(4)?; // generation
    r.skip_string()?; // member
    copy_and_skip(&mut r, &mut out, 0)?;
    out.extend(DEFAULT_RETENTION.to_be_bytes());
    for _ in 0..i32::read(&mut r)? {
        r.skip_string()?; // topic
        for _ in 0..i32::read(&mut r)? {
            r.take(4 + 8)?; // partition and offset
            copy_and_skip(&mut r, &mut out, 8)?;
            r.skip_string()?; // metadata
        }
    }
    copy_and_skip(&mut r, &mut out, 0)?;
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{Message, messages::OffsetCommitRequest};

    #[test]
    fn a_commit_of_version_1_keeps_everything_but_its_timestamps() {
        let mut frame = b"\0\x08\0\x01\0\0\0\x05\0\x01c\0\x01g\0\0\0\x03\0\x01m".to_vec();
        frame.extend(b"\0\0\0\x01\0\x01t\0\0\0\x02");
        for (partition, offset, metadata) in [(0_i32, 7_i64, &b"\xff\xff"[..]), (1, 9, b"\0\x01x")]
        {
            frame.extend(
                [&partition.to_be_bytes()[..], &offset.to_be_bytes(), &[1; 8], metadata].concat(),
            );
        }
        let upgraded = upgrade_commit(&frame).expect("valid");
        let (header, body) = RequestHeader::read(&upgraded, i16::MAX).expect("a header");
        let commit = OffsetCommitRequest::decode(body, header.version).expect("version 2");
        assert_eq!((header.correlation_id, commit.generation_id_or_member_epoch), (5, 3));
        let offsets = commit.topics[0].partitions.iter();
        let offsets = offsets.map(|p| (p.committed_offset, p.committed_metadata.as_deref()));
        assert_eq!(offsets.collect::<Vec<_>>(), [(7, None), (9, Some("x"))]);
        assert!((0..frame.len()).all(|length| upgrade_commit(&frame[..length]).is_err()));
    }
}
