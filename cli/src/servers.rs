//! The addresses in `--servers`. A malformed one is wrong usage.

use baton_client::{Credentials, http::HttpClient};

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
