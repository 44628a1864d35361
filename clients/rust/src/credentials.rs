//! How a client authenticates, and which nodes it trusts.

/// How a client authenticates, and which nodes it trusts.
#[derive(Clone, Default)]
pub struct Credentials {
    /// PEM file with the nodes' CA. Connections use TLS if it is set, or if the addresses
    /// start with `https://`. Defaults to the operating system's CAs.
    pub ca: Option<std::path::PathBuf>,
    /// The principal's API token.
    pub token: Option<String>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let token = self.token.as_ref().map(|_| "secret");
        f.debug_struct("Credentials").field("ca", &self.ca).field("token", &token).finish()
    }
}
