//! Certificates and TLS handshakes.

mod certificates;
mod tls;
