//! The frames of a connection: length, request id, group, kind, body.

use crate::ids::GroupNo;
use bytes::{Buf, BufMut, BytesMut};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    time::timeout,
};

pub const MAX_FRAME: usize = 256 << 20;
pub const HEADER: usize = 11;
/// A larger message is not sent.
pub const MAX_BODY: usize = MAX_FRAME - HEADER;
/// A larger reply is not copied, and leaves no buffer of its size behind.
const COPIED_MAX: usize = 1 << 20;
/// Silence after which the connection is closed, if replies are pending. TCP alone would wait for
/// minutes.
pub const STALL: Duration = Duration::from_millis(800);

pub struct Frame {
    pub id: u64,
    pub group: GroupNo,
    pub kind: u8,
    pub body: BytesMut,
}

impl Frame {
    /// The body of a frame that was taken from `input`. A large body keeps the buffer.
    pub fn into_body(self, input: &mut BytesMut) -> Vec<u8> {
        if self.body.len() <= COPIED_MAX {
            return self.body.to_vec();
        }
        *input = BytesMut::from(&input[..]);
        self.body.into()
    }
}

fn put_header(out: &mut BytesMut, id: u64, group: GroupNo, kind: u8, body_length: usize) {
    out.put_u32((HEADER + body_length) as u32);
    out.put_u64(id);
    out.put_u16(group);
    out.put_u8(kind);
}

pub fn put_frame(out: &mut BytesMut, id: u64, group: GroupNo, kind: u8, body: &[u8]) {
    put_header(out, id, group, kind, body.len());
    out.put_slice(body);
}

/// Takes the next complete frame out of `input`.
///
/// # Errors
///
/// The length of the frame is invalid.
pub fn take_frame(input: &mut BytesMut) -> io::Result<Option<Frame>> {
    let Some(length) = input.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if !(HEADER..=MAX_FRAME).contains(&length) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "frame length"));
    }
    if input.len() < 4 + length {
        input.reserve(4 + length - input.len());
        return Ok(None);
    }
    input.advance(4);
    let mut body = input.split_to(length);
    let (id, group, kind) = (body.get_u64(), body.get_u16(), body.get_u8());
    Ok(Some(Frame { id, group, kind, body }))
}

/// Adds a reply to `out`, or writes both if they are large together.
pub async fn write_reply(
    to: &mut (impl AsyncWrite + Unpin),
    out: &mut BytesMut,
    id: u64,
    body: &[u8],
) -> io::Result<()> {
    put_header(out, id, 0, 0, body.len());
    if out.len() + body.len() <= COPIED_MAX {
        out.put_slice(body);
        return Ok(());
    }
    write_out(to, out).await?;
    write_in_time(to, body).await
}

pub async fn write_out(to: &mut (impl AsyncWrite + Unpin), out: &mut BytesMut) -> io::Result<()> {
    if !out.is_empty() {
        write_in_time(to, out).await?;
        out.clear();
    }
    Ok(())
}

async fn write_in_time(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    // Allows 1 MB/s for large snapshots, and detects a dead link.
    let timeout_after = STALL + Duration::from_micros(bytes.len() as u64);
    let written = timeout(timeout_after, async {
        to.write_all(bytes).await?;
        to.flush().await
    });
    written.await.map_err(|_| io::ErrorKind::TimedOut)?
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_replies_keep_their_order_and_leave_small_buffers() {
        let bodies = [vec![1; 9], vec![2; 3 * COPIED_MAX], vec![3; 9]];
        let (mut wire, mut out) = (Vec::new(), BytesMut::new());
        for (id, body) in (0..).zip(&bodies) {
            write_reply(&mut wire, &mut out, id, body).await.unwrap();
        }
        write_out(&mut wire, &mut out).await.unwrap();
        let mut input = BytesMut::from(&wire[..]);
        for (id, body) in (0..).zip(&bodies) {
            let frame = take_frame(&mut input).unwrap().unwrap();
            assert!(frame.id == id && frame.into_body(&mut input) == *body, "reply {id}");
        }
        assert!(out.capacity() < COPIED_MAX && !input.try_reclaim(COPIED_MAX));
    }
}
