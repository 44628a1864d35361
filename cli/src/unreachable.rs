//! Finds out whether a request is merely slow, or no node can serve it.

use crate::text::printable;
use baton_client::{
    Credentials, Error,
    http::{HttpClient, Method},
};
use std::time::Duration;
use tokio::{task::JoinSet, time::sleep};

/// The pause before each check, and the time for a node to pass it.
const INTERVAL: Duration = Duration::from_millis(1_500);

/// Returns a notice for the user once none of the addresses has a ready node.
pub async fn wait_for_notice(servers: &[String], credentials: &Credentials) -> String {
    // One address with `https://` turns TLS on for all.
    let has_tls = servers.iter().any(|server| server.starts_with("https://"));
    loop {
        sleep(INTERVAL).await;
        let mut checks = JoinSet::new();
        for server in servers {
            let scheme = if has_tls && !server.contains("://") { "https://" } else { "" };
            checks.spawn(find_problem(format!("{scheme}{server}"), credentials.clone()));
        }
        let reasons = checks.join_all().await.into_iter().collect::<Option<Vec<_>>>();
        if let Some(mut reasons) = reasons {
            reasons.sort();
            return format!(
                "cannot reach a cluster, still trying ({}). List the addresses of all nodes in \
                 --servers or BATON_SERVERS, or start a local cluster with `baton dev`",
                printable(&reasons.join("; "))
            );
        }
    }
}

async fn find_problem(server: String, credentials: Credentials) -> Option<String> {
    let http = HttpClient::new(vec![server.clone()], &credentials).ok()?;
    match http.call(Method::GET, "/readyz", None, INTERVAL).await.err()? {
        Error::Unreachable(why) => Some(why),
        Error::Refused(problem) => Some(format!("{server}: {}", problem.detail)),
        // A proxy may pass on nothing but `/v1/`.
        _ => None,
    }
}
