//! TLS, authentication and authorization.
//!
//! | module | contains |
//! |---|---|
//! | `tls` | TLS for nodes and clients |
//! | `principals` | the principals file: names, roles and API token hashes |
//! | `secret` | the cluster secret, or several secrets during a rotation |
//! | `certificates` | certificate validation and expiry dates |
//! | `budget` | the memory budget for requests in progress |
//! | `text` | a reader for text files in UTF-8 or UTF-16, with any line endings |
//! | `reload` | files that are reloaded when they change |
//! | `resolver` | host name resolution that survives DNS outages |
//! | `sasl` | SASL PLAIN and SCRAM, for Baton's account in Kafka |
//! | `authority` | issues certificates (feature `authority`) |
//! | `test_ca` | certificates for tests (feature `authority`) |
//!
//! The HTTP API, the connections between nodes and the Kafka listeners use this crate.

#[cfg(feature = "authority")]
pub mod authority;
mod budget;
mod certificates;
mod principals;
mod reload;
mod resolver;
mod sasl;
mod secret;
#[cfg(feature = "authority")]
pub mod test_ca;
mod text;
mod tls;
mod version_1;

pub use budget::{BudgetError, Claim, RequestBudget, UNCOUNTED_MAX, grow_buffer};
pub use certificates::{Expiration, is_refused_certificate};
pub use principals::{
    AuthenticationError, Authenticator, Groups, ONLY, Principal, Role, new_token, principal_hash,
    principal_line,
};
pub use reload::{Reloaded, SETTLED_AFTER};
pub use resolver::{Patience, Resolver};
#[cfg(feature = "authority")]
pub use sasl::scram_server_response;
pub use sasl::{Credentials, Mechanism, Scram, ServerProof};
pub use secret::{ClusterSecret, Secret};
pub use text::{content_lines, decode_text, encode_like, read_text};
pub use tls::{BoxStream, ClientTls, ClientTlsFiles, NodeTls, Stream, TlsFiles, requested_host};

/// A file cannot be used. The text names the file and the reason, and contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FileError(pub String);
