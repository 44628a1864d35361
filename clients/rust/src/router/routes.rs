//! The table of a router, and the task that keeps it current.

use super::PAUSES;
use crate::{
    admin::read,
    error::Error,
    http::{HttpClient, Method, Outgoing, RequestKind},
    log::Log,
};
use baton_api_types::{KeyHash, Route, RoutesResponse, code};
use std::{collections::HashMap, time::Duration};
use tokio::{sync::watch, time::sleep};

/// Polls are short, so that a silent node is noticed within 2 s.
const WAIT_MS: u64 = 1_000;
/// The time for the response grows with the pause after failures: it can have 100,000 routes.
const RESPONSE_MIN: Duration = Duration::from_millis(800);
const RESPONSE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Routes {
    /// Set if the routes are those of a topic.
    pub hash: Option<KeyHash>,
    partitions: Option<i32>,
    by_key: HashMap<String, Route>,
    by_partition: HashMap<i32, Route>,
}

impl Routes {
    pub fn new(hash: Option<KeyHash>) -> Routes {
        Routes { hash, ..Routes::default() }
    }

    /// None if the table says nothing about the key.
    pub fn get(&self, key: &str) -> Option<Route> {
        let Some(hash) = self.hash else { return self.by_key.get(key).cloned() };
        let partition = hash.partition(key.as_bytes(), self.partitions?);
        Some(self.by_partition.get(&partition).cloned().unwrap_or_default())
    }

    fn apply(&mut self, response: RoutesResponse) {
        if response.complete {
            *self = Routes::new(self.hash);
        }
        self.partitions = response.partitions;
        for key in &response.removed {
            self.by_key.remove(key);
        }
        for mut route in response.routes {
            match route.key.take() {
                Some(key) => self.by_key.insert(key, route),
                None => self.by_partition.insert(route.partition, route),
            };
        }
    }
}

/// Applies changes as they happen. The table stays as it is while no node responds.
pub(super) async fn follow(http: HttpClient, path: String, table: watch::Sender<Routes>, log: Log) {
    let (mut since, mut pause) = (None, PAUSES.0);
    loop {
        let query = since.map(|n| format!("since={n}&wait_ms={WAIT_MS}")).unwrap_or_default();
        let allowance = RESPONSE_MIN.mul_f64(pause.div_duration_f64(PAUSES.0)).min(RESPONSE_MAX);
        let limit = Duration::from_millis(WAIT_MS) + allowance;
        match poll(&http, &format!("{path}{query}"), limit).await {
            Ok(response) => {
                (since, pause) = (Some(response.revision), PAUSES.0);
                table.send_modify(|routes| routes.apply(response));
                continue;
            }
            Err(e) if matches!(e.code(), Some(code::UNKNOWN_GROUP | code::UNKNOWN_TOPIC)) => {
                since = None;
                table.send_modify(|routes| *routes = Routes::new(routes.hash));
            }
            Err(e) if pause == PAUSES.0 => log.warn(&format!("cannot update the routes: {e}")),
            Err(_) => {}
        }
        // A restored cluster has other revisions.
        if let Some(text) = http.follow_majority() {
            log.warn(&text);
            since = None;
        }
        sleep(pause).await;
        pause = (2 * pause).min(PAUSES.1);
    }
}

async fn poll(http: &HttpClient, path: &str, limit: Duration) -> Result<RoutesResponse, Error> {
    http.choose_cluster().await?;
    let request = Outgoing::new(Method::GET, path.trim_end_matches(['?', '&']), None);
    match http.try_once(&request, limit, RequestKind::LongPoll).await {
        Ok(reply) if reply.is_success() => read(&reply),
        Ok(reply) => Err(Error::Refused(Box::new(reply.problem()))),
        Err(failure) => Err(failure.error),
    }
}
