//! Responses that are too large to be held in memory.

use super::{
    HttpClient, Method, Outgoing, Sender,
    exchange::{read_reply, timed_out},
    failure::{Attempts, Failure},
    nodes::Address,
};
use crate::error::Error;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::{sync::atomic::AtomicBool, time::Duration};

/// The body of a response, as it arrives.
pub struct Download {
    address: Address,
    body: Incoming,
    _connection: Sender,
}

impl Download {
    /// The next bytes. None at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            match self.body.frame().await {
                None => return Ok(None),
                Some(Err(e)) => return Err(Failure::lost(&self.address, e).error),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }
}

impl HttpClient {
    /// Starts to read a response of any size. Retries as [`call`](Self::call) until a node starts
    /// to respond.
    pub async fn download(&self, path: &str, limit: Duration) -> Result<Download, Error> {
        let limit = self.wait_for_cluster(limit).await?;
        let request = Outgoing::new(Method::GET, path, None);
        let mut attempts = Attempts::new(self.selector().in_turn(), &request, limit);
        loop {
            let address = self.target();
            let is_sent = AtomicBool::new(false);
            let attempt = async {
                let (sender, head, body) = self.request(&address, &request, &is_sent).await?;
                if head.status.is_success() {
                    if let Some(failure) = Failure::of_response(&address, path, &head, &[]) {
                        return Err(failure);
                    }
                    let address = address.clone();
                    return Ok(Ok(Download { address, body, _connection: sender }));
                }
                read_reply(&address, path, &head, body).await.map(Err)
            };
            // The first byte of a large response takes longer than that of others.
            let limit = attempts.time_left();
            let attempt = tokio::time::timeout(limit, attempt).await;
            let result = match attempt.unwrap_or_else(|_| Err(timed_out(&address, limit, true))) {
                Ok(Ok(download)) => return Ok(download),
                Ok(Err(reply)) => Ok(reply),
                Err(e) => Err(e),
            };
            self.record_result(&address, &result);
            if let Some(reply) = attempts.next(&address, result, true).await? {
                return Err(Error::Refused(Box::new(reply.problem())));
            }
        }
    }
}
