//! How Kafka clients reach a node, and who they are: the options for host names, certificates and
//! accounts.

use super::accounts::ClientAccounts;
use crate::{config, security::Security};
use anyhow::{Result, bail};
use baton_kafka::{Domain, EntryConfig};
use baton_security::{NodeTls, TlsFiles};
use std::{net::IpAddr, path::PathBuf, sync::Arc};

#[derive(clap::Args, Clone, Debug)]
#[group(skip)]
pub struct ClientOptions {
    /// With TLS: a domain whose subdomains resolve to the nodes, so that all brokers share one port
    #[arg(
        long,
        value_name = "DOMAIN:PORT,...",
        value_delimiter = ',',
        value_parser = domain_address
    )]
    pub kafka_domain: Vec<String>,
    /// Certificate for Kafka clients (PEM) [default: --tls-cert]
    #[arg(long, value_name = "FILE")]
    pub kafka_cert: Option<PathBuf>,
    /// Private key for --kafka-cert (PEM)
    #[arg(long, value_name = "FILE")]
    pub kafka_key: Option<PathBuf>,
    /// CA certificate (PEM) to verify Kafka clients with [default: --tls-ca]
    #[arg(long, value_name = "FILE")]
    pub kafka_ca: Option<PathBuf>,
    /// File with upstream accounts for clients that present a certificate, and the rules that map
    /// certificates to accounts
    #[arg(long, value_name = "FILE")]
    pub kafka_accounts: Option<PathBuf>,
    /// Reject Kafka clients that have no account in --kafka-accounts
    #[arg(long)]
    pub kafka_accounts_only: bool,
}

impl ClientOptions {
    /// Whether Kafka clients use TLS.
    pub fn has_tls(&self, node: &Security) -> bool {
        node.tls.is_some() || self.kafka_cert.is_some()
    }

    /// The files for Kafka clients, as far as they differ from those of the node.
    fn own_files(&self, node: &Security) -> Result<Option<TlsFiles>> {
        let node = node.files.as_ref();
        let own = match (&self.kafka_cert, &self.kafka_key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) if self.kafka_ca.is_none() => return Ok(None),
            (None, None) => node.map(|files| (&files.certificate, &files.key)),
            _ => bail!("--kafka-cert and --kafka-key must be set together"),
        };
        let Some((certificate, key)) = own else {
            bail!("--kafka-ca needs a certificate of this node: set --kafka-cert and --kafka-key")
        };
        let ca = self.kafka_ca.clone().or_else(|| node?.ca.clone());
        Ok(Some(TlsFiles { certificate: certificate.clone(), key: key.clone(), ca }))
    }

    /// TLS for Kafka clients.
    pub fn tls(&self, node: &Security) -> Result<Option<Arc<NodeTls>>> {
        match self.own_files(node)? {
            Some(files) => Ok(Some(Arc::new(NodeTls::open(files)?))),
            None => Ok(node.tls.clone()),
        }
    }

    pub fn entry(&self, node: &Security, has_account: bool) -> Result<EntryConfig> {
        if !self.kafka_domain.is_empty() && !self.has_tls(node) {
            bail!(
                "--kafka-domain needs TLS, because clients name the broker in its handshake: set \
                 --kafka-cert and --kafka-key, or --tls-cert and --tls-key"
            );
        }
        let domains = self.kafka_domain.iter().map(|text| domain(text)).collect::<Result<_>>()?;
        let Some(file) = &self.kafka_accounts else {
            if self.kafka_accounts_only {
                bail!("--kafka-accounts-only needs --kafka-accounts, the file with the accounts");
            }
            return Ok(EntryConfig { domains, accounts: None });
        };
        let files = self.own_files(node)?.or_else(|| node.files.clone());
        if files.is_none_or(|files| files.ca.is_none()) {
            bail!("--kafka-accounts needs --kafka-ca, the CA for Kafka client certificates");
        }
        if !has_account {
            bail!(
                "--kafka-accounts needs --upstream-user: without it, Baton does not ask the \
                 upstream what a client may do"
            );
        }
        let accounts = ClientAccounts::open(file, self.kafka_accounts_only)?;
        Ok(EntryConfig { domains, accounts: Some(Arc::new(accounts)) })
    }

    /// Why clients would refuse the certificate.
    pub fn problem(&self, node: &Security) -> Option<String> {
        let own = self.own_files(node).ok()?;
        let files = own.clone().or_else(|| node.files.clone())?;
        let file = files.certificate.display().to_string();
        // The CA of the clients need not be that of the certificate.
        let tls = NodeTls::open(TlsFiles { ca: None, ..files }).ok()?;
        if let Some(Err(error)) = own.map(|_| tls.check()) {
            return Some(error.to_string());
        }
        // Only a wildcard is valid for this name.
        let any_broker = |address: &String| format!("b{}.{address}", i32::MAX);
        let mut domains = self.kafka_domain.iter();
        let domain = domains.find(|domain| tls.check_address(&any_broker(domain)).is_err())?;
        let domain = domain.rsplit_once(':')?.0;
        Some(format!(
            "the certificate in {file} is not valid for *.{domain}, the broker names that Kafka \
             clients use: create a new one, for example with `baton certificate node '*.{domain}' \
             {domain}`"
        ))
    }
}

fn domain(text: &str) -> Result<Domain> {
    let (name, port) = text.rsplit_once(':').unwrap_or((text, ""));
    if name.starts_with('[') || name.parse::<IpAddr>().is_ok() {
        bail!("--kafka-domain {text}: expected a domain, not an IP address");
    }
    Ok(Domain::new(name, port.parse()?))
}

/// Accepts the name of a wildcard certificate too.
fn domain_address(text: &str) -> Result<String, String> {
    config::address(text).map(|address| address.trim_start_matches("*.").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_security::test_ca::TestCa;
    use clap::Parser;

    #[derive(clap::Parser)]
    struct Command {
        #[command(flatten)]
        options: ClientOptions,
    }

    #[test]
    fn the_certificate_must_be_valid_for_all_brokers() {
        let dir = std::env::temp_dir().join(format!("baton-kafka-domain-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a directory");
        let ca = TestCa::new().expect("a CA");
        let argv = ["baton", "--kafka-domain", "*.Kafka.Test:443", "--kafka-cert"];
        let path = |name: &str| dir.join(name).display().to_string();
        let argv = argv.into_iter().map(String::from);
        let argv = argv.chain([path("cert.pem"), "--kafka-key".into(), path("key.pem")]);
        let options = Command::try_parse_from(argv).expect("valid").options;
        let node = Security { tls: None, files: None, authenticator: None };
        let problem = |names: &[&str]| {
            ca.issue(names).expect("a certificate").write(&dir).expect("written");
            options.problem(&node)
        };
        assert_eq!(problem(&["*.kafka.test"]), None);
        let text = problem(&["kafka.test", "b1.kafka.test"]).expect("not valid");
        assert!(text.contains("baton certificate node '*.Kafka.Test' Kafka.Test"), "{text}");
        ca.issue_expired(&["*.kafka.test"]).expect("a certificate").write(&dir).expect("written");
        assert!(options.problem(&node).is_some_and(|text| text.contains("expired on")));
        let entry = options.entry(&node, false).expect("valid");
        assert_eq!(entry.domains, [Domain::new("kafka.test", 443)]);
        std::fs::remove_dir_all(dir).expect("removed");
    }
}
