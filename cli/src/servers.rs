//! The addresses in `--servers`. A malformed one is wrong usage.

use baton_client::{Credentials, http::HttpClient};

/// The addresses of `baton dev`. A single node has the first one.
const BUILT_IN: [&str; 3] = ["127.0.0.1:7600", "127.0.0.1:7601", "127.0.0.1:7602"];

/// The help text of a worker's `--servers`.
pub const WORKER_HELP: &str =
    "HTTP addresses of one or more nodes [default: 127.0.0.1:7600,127.0.0.1:7601,127.0.0.1:7602]";

/// A worker's addresses: the given ones, or else the built-in ones.
pub fn or_built_in(given: &[String]) -> Vec<String> {
    if given.is_empty() { BUILT_IN.map(String::from).into() } else { given.into() }
}

/// Parses one address. Its scheme may be in any case, as in every URL.
pub fn address(text: &str) -> Result<String, String> {
    let address = match text.trim().split_once("://") {
        Some((scheme, rest)) => format!("{}://{rest}", scheme.to_ascii_lowercase()),
        None => text.trim().to_string(),
    };
    // Without TLS, so that no certificate is read.
    let plain = address.replacen("https://", "http://", 1);
    match HttpClient::new(vec![plain], &Credentials::default()) {
        Ok(_) => Ok(address),
        Err(_) => Err("expected HOST:PORT, http://HOST:PORT or https://HOST:PORT".into()),
    }
}

/// Refuses addresses that disagree about TLS.
pub fn check(servers: &[String], has_ca: bool) -> Result<(), String> {
    let has = |scheme: &str| servers.iter().any(|server| server.starts_with(scheme));
    if has("http://") && (has_ca || has("https://")) {
        return Err("--servers: use https:// for all nodes, or for none and without --ca".into());
    }
    Ok(())
}

/// Chooses the cluster that a report describes. If the addresses do not agree, that is the one that
/// most of them name, and the result is a warning.
pub async fn choose_for_report(http: &HttpClient) -> Option<String> {
    let survey = http.choose_cluster().await.err()?;
    let named = survey.clusters();
    let count = |id: &&String| named.iter().filter(|other| other == id).count();
    let shown = named.iter().rev().max_by_key(count);
    http.assume_cluster(shown.map(String::as_str));
    shown.map(|_| format!("warning: new workers and other commands {survey}"))
}
