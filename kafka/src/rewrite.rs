//! Passes responses of the upstream to the client, and replaces the addresses of its brokers.
//!
//! These responses contain addresses: Metadata, DescribeCluster, FindCoordinator, and after a
//! change of the leader Produce and Fetch (KIP-951), ShareFetch and ShareAcknowledge. Everything
//! else is copied unchanged.

use crate::{
    codec::{
        Message, Reader, Value, Writer, api,
        messages::{
            DescribeClusterResponse, DescribeClusterResponseDescribeClusterBroker, FetchResponse,
            FindCoordinatorResponse, MetadataResponse, MetadataResponseBroker, ProduceResponse,
            ShareAcknowledgeResponse, ShareFetchResponse,
        },
        response_has_tags, write_response_header,
    },
    error_codes::{COORDINATOR_NOT_AVAILABLE, NONE},
    frames::{BUFFERED_FRAME_MAX, ConnectionError, FRAME_MAX, FrameReader, with_length},
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

/// The tag of `NodeEndpoints` in Produce and Fetch responses.
const NODE_ENDPOINTS: u8 = 0;
/// A tag that no client knows. It has the length of the other one, so a response keeps its length.
const UNUSED_TAG: u8 = 99;
/// Larger parts of a response are copied directly.
const SMALL: usize = 4 << 10;

/// Passes the next response. `brokers` are the addresses that clients may learn.
pub async fn pass_response<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    (key, version): (i16, i16),
    brokers: &[MetadataResponseBroker],
    from: &mut FrameReader<R>,
    to: &mut W,
) -> Result<(), ConnectionError> {
    if matches!(key, api::DESCRIBE_CLUSTER | api::FIND_COORDINATOR) {
        let frame = from.frame(BUFFERED_FRAME_MAX).await?;
        let frame = match key {
            api::DESCRIBE_CLUSTER => rewrite(&frame, version, |r: &mut DescribeClusterResponse| {
                r.brokers = brokers.iter().map(describe_broker).collect();
            }),
            _ => rewrite(&frame, version, |r| replace_coordinators(r, brokers)),
        }?;
        return Ok(to.write_all(&frame).await?);
    }
    let length = from.frame_length(FRAME_MAX).await?;
    from.consume(4);
    let out = (length as u32).to_be_bytes().to_vec();
    let mut response = Passing { from, to, out, left: length };
    match key {
        api::METADATA => response.metadata(version, brokers).await?,
        api::FETCH if version >= 16 => response.fetch(version).await?,
        api::PRODUCE if version >= 10 => response.produce(version).await?,
        api::SHARE_FETCH => response.share_fetch(version).await?,
        api::SHARE_ACKNOWLEDGE => response.share_acknowledge(version).await?,
        _ => {}
    }
    response.copy(response.left).await?;
    response.flush().await
}

/// Reads a small response, changes it and returns the new frame.
fn rewrite<M: Message>(
    frame: &[u8],
    version: i16,
    change: impl FnOnce(&mut M),
) -> Result<Vec<u8>, ConnectionError> {
    let has_tags = response_has_tags(M::KEY, version, M::FIRST_FLEXIBLE);
    let mut r = Reader::new(frame, version, has_tags);
    let correlation_id = i32::read(&mut r)?;
    r.skip_tagged_fields()?;
    let mut message = M::decode(r.rest(), version)?;
    change(&mut message);
    Ok(with_length(|out| {
        write_response_header(M::KEY, version, M::FIRST_FLEXIBLE, correlation_id, out);
        message.encode(version, out);
    }))
}

fn describe_broker(b: &MetadataResponseBroker) -> DescribeClusterResponseDescribeClusterBroker {
    DescribeClusterResponseDescribeClusterBroker {
        broker_id: b.node_id,
        host: b.host.clone(),
        port: b.port,
        rack: b.rack.clone(),
        is_fenced: false,
    }
}

fn replace_coordinators(r: &mut FindCoordinatorResponse, brokers: &[MetadataResponseBroker]) {
    let replace = |id: &mut i32, host: &mut String, port: &mut i32, code: &mut i16| {
        let known = brokers.iter().find(|b| b.node_id == *id);
        (*host, *port) = known.map_or((String::new(), -1), |b| (b.host.clone(), b.port));
        if known.is_none() && *code == NONE {
            // A new broker has no port here yet.
            (*id, *code) = (-1, COORDINATOR_NOT_AVAILABLE);
        }
    };
    for c in &mut r.coordinators {
        replace(&mut c.node_id, &mut c.host, &mut c.port, &mut c.error_code);
    }
    if r.coordinators.is_empty() {
        replace(&mut r.node_id, &mut r.host, &mut r.port, &mut r.error_code);
    }
}

/// A response on its way from the upstream to the client.
struct Passing<'a, R, W> {
    from: &'a mut FrameReader<R>,
    to: &'a mut W,
    /// Bytes that are not written yet.
    out: Vec<u8>,
    /// Bytes of the response that are not read yet.
    left: usize,
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Passing<'_, R, W> {
    /// Reads `N` bytes without passing them.
    async fn take<const N: usize>(&mut self) -> Result<[u8; N], ConnectionError> {
        self.check(N)?;
        let mut bytes = [0; N];
        bytes.copy_from_slice(self.from.peek(N).await?);
        self.from.consume(N);
        self.left -= N;
        Ok(bytes)
    }
    fn check(&self, n: usize) -> Result<(), ConnectionError> {
        if n > self.left {
            return Err(ConnectionError::Refused("a response is shorter than its fields".into()));
        }
        Ok(())
    }

    async fn copy(&mut self, n: usize) -> Result<(), ConnectionError> {
        self.check(n)?;
        if n <= SMALL {
            self.out.extend_from_slice(self.from.peek(n).await?);
            self.from.consume(n);
        } else {
            self.flush().await?;
            self.from.copy(n, self.to).await?;
        }
        self.left -= n;
        Ok(())
    }
    async fn flush(&mut self) -> Result<(), ConnectionError> {
        self.to.write_all(&self.out).await?;
        self.out.clear();
        Ok(())
    }

    async fn copy_varint(&mut self) -> Result<usize, ConnectionError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.take().await?;
            self.out.push(byte);
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(ConnectionError::Refused("a response has an invalid length".into()))
    }
    /// A string or bytes with a compact length, which may be null.
    async fn copy_compact(&mut self) -> Result<(), ConnectionError> {
        let length = self.copy_varint().await?.saturating_sub(1);
        self.copy(length).await
    }
    /// The number of elements of a compact array, which may be null.
    async fn copy_array_length(&mut self) -> Result<usize, ConnectionError> {
        Ok(self.copy_varint().await?.saturating_sub(1))
    }
    async fn copy_tagged_fields(&mut self) -> Result<(), ConnectionError> {
        for _ in 0..self.copy_varint().await? {
            self.copy_varint().await?;
            let length = self.copy_varint().await?;
            self.copy(length).await?;
        }
        Ok(())
    }

    /// Copies the tagged fields at the end of a response, but hides the addresses of new leaders.
    /// Clients ask for Metadata instead.
    async fn hide_node_endpoints(&mut self) -> Result<(), ConnectionError> {
        for _ in 0..self.copy_varint().await? {
            self.copy_varint().await?;
            if let Some(tag) = self.out.last_mut().filter(|tag| **tag == NODE_ENDPOINTS) {
                *tag = UNUSED_TAG;
            }
            let length = self.copy_varint().await?;
            self.copy(length).await?;
        }
        Ok(())
    }

    async fn topic_name_or_id(&mut self, has_id: bool) -> Result<(), ConnectionError> {
        if has_id { self.copy(16).await } else { self.copy_compact().await }
    }

    async fn fetch(&mut self, version: i16) -> Result<(), ConnectionError> {
        check_version::<FetchResponse>(version)?;
        self.copy(4).await?; // correlation id
        self.copy_tagged_fields().await?;
        self.copy(10).await?; // throttle time, error, session
        for _ in 0..self.copy_array_length().await? {
            self.topic_name_or_id(version >= 13).await?;
            for _ in 0..self.copy_array_length().await? {
                self.copy(30).await?; // partition, error, three offsets
                for _ in 0..self.copy_array_length().await? {
                    self.copy(16).await?; // an aborted transaction
                    self.copy_tagged_fields().await?;
                }
                self.copy(4).await?; // preferred replica
                self.copy_compact().await?; // records
                self.copy_tagged_fields().await?;
            }
            self.copy_tagged_fields().await?;
        }
        self.hide_node_endpoints().await
    }

    async fn produce(&mut self, version: i16) -> Result<(), ConnectionError> {
        check_version::<ProduceResponse>(version)?;
        self.copy(4).await?; // correlation id
        self.copy_tagged_fields().await?;
        for _ in 0..self.copy_array_length().await? {
            self.topic_name_or_id(version >= 13).await?;
            for _ in 0..self.copy_array_length().await? {
                self.copy(30).await?; // partition, error, two offsets and a time
                for _ in 0..self.copy_array_length().await? {
                    self.copy(4).await?; // a refused record
                    self.copy_compact().await?;
                    self.copy_tagged_fields().await?;
                }
                self.copy_compact().await?; // error message
                self.copy_tagged_fields().await?;
            }
            self.copy_tagged_fields().await?;
        }
        self.copy(4).await?; // throttle time
        self.hide_node_endpoints().await
    }

    async fn share_fetch(&mut self, version: i16) -> Result<(), ConnectionError> {
        check_version::<ShareFetchResponse>(version)?;
        self.share_header(true).await?;
        for _ in 0..self.copy_array_length().await? {
            self.copy(16).await?; // topic
            for _ in 0..self.copy_array_length().await? {
                self.copy(6).await?; // partition, error
                self.copy_compact().await?; // error message
                self.copy(2).await?; // error of the acknowledgement
                self.copy_compact().await?;
                self.copy(8).await?; // leader
                self.copy_tagged_fields().await?;
                self.copy_compact().await?; // records
                for _ in 0..self.copy_array_length().await? {
                    self.copy(18).await?; // acquired records
                    self.copy_tagged_fields().await?;
                }
                self.copy_tagged_fields().await?;
            }
            self.copy_tagged_fields().await?;
        }
        self.hide_listed_endpoints().await
    }

    async fn share_acknowledge(&mut self, version: i16) -> Result<(), ConnectionError> {
        check_version::<ShareAcknowledgeResponse>(version)?;
        self.share_header(version >= 2).await?;
        for _ in 0..self.copy_array_length().await? {
            self.copy(16).await?; // topic
            for _ in 0..self.copy_array_length().await? {
                self.copy(6).await?; // partition, error
                self.copy_compact().await?; // error message
                self.copy(8).await?; // leader
                self.copy_tagged_fields().await?;
                self.copy_tagged_fields().await?;
            }
            self.copy_tagged_fields().await?;
        }
        self.hide_listed_endpoints().await
    }

    async fn share_header(&mut self, has_lock_time: bool) -> Result<(), ConnectionError> {
        self.copy(4).await?; // correlation id
        self.copy_tagged_fields().await?;
        self.copy(6).await?; // throttle time, error
        self.copy_compact().await?; // error message
        if has_lock_time { self.copy(4).await } else { Ok(()) }
    }

    /// Like [`hide_node_endpoints`](Self::hide_node_endpoints) for responses that have the
    /// addresses in a list at their end. An unknown field takes its place, so a response keeps its
    /// length.
    async fn hide_listed_endpoints(&mut self) -> Result<(), ConnectionError> {
        /// The length of the unknown field is written with as many bytes as possible.
        const LENGTH_BYTES: usize = 5;
        const EMPTY_ARRAY: u8 = 1;
        const ONE_TAGGED_FIELD: u8 = 1;
        self.check(1)?;
        let count = self.from.peek(1).await?[0];
        let hidden = self.left.saturating_sub(3 + LENGTH_BYTES);
        if count <= 1 || hidden == 0 {
            return Ok(());
        }
        if self.left > BUFFERED_FRAME_MAX {
            return Err(ConnectionError::Refused("a response has too many addresses".into()));
        }
        self.from.peek(self.left).await?;
        self.from.consume(self.left);
        self.left = 0;
        self.out.extend([EMPTY_ARRAY, ONE_TAGGED_FIELD, UNUSED_TAG]);
        let length = |i: usize| (hidden >> (7 * i)) as u8 & 0x7f;
        self.out.extend((0..LENGTH_BYTES - 1).map(|i| length(i) | 0x80));
        self.out.push(length(LENGTH_BYTES - 1));
        self.out.resize(self.out.len() + hidden, 0);
        Ok(())
    }

    /// Replaces the list of brokers, which is near the beginning.
    async fn metadata(
        &mut self,
        version: i16,
        brokers: &[MetadataResponseBroker],
    ) -> Result<(), ConnectionError> {
        check_version::<MetadataResponse>(version)?;
        let flexible = version >= MetadataResponse::FIRST_FLEXIBLE;
        self.copy(4).await?; // correlation id
        if flexible && self.copy_varint().await? > 0 {
            let reason = "the header of a Metadata response has tagged fields";
            return Err(ConnectionError::Refused(reason.into()));
        }
        if version >= 3 {
            self.copy(4).await?; // throttle time
        }
        self.skip_brokers(version, flexible).await?;
        brokers.to_vec().write(&mut Writer::new(&mut self.out, version, flexible));
        let length = self.out.len() - 4 + self.left;
        self.out[..4].copy_from_slice(&(length as u32).to_be_bytes());
        Ok(())
    }

    async fn skip_brokers(&mut self, version: i16, flexible: bool) -> Result<(), ConnectionError> {
        // The list is read as a whole, because a part of it may not have arrived.
        let mut known = SMALL;
        loop {
            known = known.min(self.left);
            let bytes = self.from.peek(known).await?;
            let mut r = Reader::new(bytes, version, flexible);
            match Vec::<MetadataResponseBroker>::read(&mut r) {
                Ok(_) => {
                    let size = bytes.len() - r.rest().len();
                    self.from.consume(size);
                    self.left -= size;
                    return Ok(());
                }
                Err(e) if known == self.left || known >= BUFFERED_FRAME_MAX => return Err(e.into()),
                Err(_) => known *= 2,
            }
        }
    }
}

fn check_version<M: Message>(version: i16) -> Result<(), ConnectionError> {
    if M::VERSIONS.contains(&version) {
        return Ok(());
    }
    Err(ConnectionError::Refused(format!("version {version} of API {} is not supported", M::KEY)))
}

#[cfg(test)]
mod tests;
