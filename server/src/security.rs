//! The options for TLS and authentication, and `baton token`.

use crate::{kafka, log};
use anyhow::{Context, Result, anyhow, bail};
use baton_api::{Readings, TakeReadings};
use baton_cli::Output;
use baton_kafka::GatewayConfig;
use baton_security::{
    Authenticator, ClusterSecret, Expiration, Groups, NodeTls, ONLY, Principal, Role,
    SETTLED_AFTER, TlsFiles, decode_text, encode_like, new_token, principal_line,
};
use std::{
    fs::OpenOptions,
    io::{Read, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError, mpsc::Receiver},
    time::Duration,
};

#[derive(clap::Args, Clone, Debug)]
#[group(skip)]
pub struct Options {
    /// This node's certificate (PEM); reloaded when it changes, as are --tls-key, --tls-ca and
    /// --principals
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the certificate (PEM)
    #[arg(long, value_name = "FILE")]
    pub tls_key: Option<PathBuf>,
    /// CA certificate (PEM) for node and client certificates; also enables TLS between nodes
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// File with principals and their roles; `baton token create` adds to this file
    #[arg(long, value_name = "FILE")]
    pub principals: Option<PathBuf>,
}

/// Interval between two checks of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// TLS and authentication of a node, as far as they are configured.
#[derive(Clone)]
pub struct Security {
    pub tls: Option<Arc<NodeTls>>,
    /// The files of `tls`.
    pub files: Option<TlsFiles>,
    pub authenticator: Option<Arc<Authenticator>>,
}

impl Security {
    pub fn open(options: &Options) -> Result<Security> {
        let files = match (&options.tls_cert, &options.tls_key) {
            (Some(certificate), Some(key)) => Some(TlsFiles {
                certificate: certificate.clone(),
                key: key.clone(),
                ca: options.tls_ca.clone(),
            }),
            (None, None) if options.tls_ca.is_some() => {
                bail!("--tls-ca needs --tls-cert and --tls-key, the certificate of this node")
            }
            (None, None) => None,
            _ => bail!("--tls-cert and --tls-key must be set together"),
        };
        let tls = files.clone().map(NodeTls::open).transpose()?;
        let authenticator = options.principals.clone().map(Authenticator::open).transpose()?;
        Ok(Security { tls: tls.map(Arc::new), files, authenticator: authenticator.map(Arc::new) })
    }

    /// Whether client connections are encrypted and authenticated.
    pub fn protects_clients(&self) -> bool {
        self.tls.is_some() && self.authenticator.is_some()
    }
    /// Whether connections between nodes are encrypted and authenticated by certificates.
    pub fn protects_peers(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.covers_peers())
    }

    /// When the certificates of this node expire, also those of the gateway.
    fn expirations(&self, gateway: Option<&GatewayConfig>) -> Vec<Expiration> {
        let mut all: Vec<_> = self.tls.iter().flat_map(|tls| tls.expirations()).collect();
        for certificate in gateway.into_iter().flat_map(kafka::expirations) {
            // The gateway may use the certificate of the node.
            if !all.contains(&certificate) {
                all.push(certificate);
            }
        }
        all
    }

    /// Reads changed files again. Returns those whose change is refused.
    fn reload(&self, secret: &ClusterSecret, gateway: Option<&GatewayConfig>) -> Vec<PathBuf> {
        let mut refused = secret.reload();
        refused.extend(self.tls.iter().flat_map(|tls| tls.reload()));
        refused.extend(self.authenticator.iter().flat_map(|principals| principals.reload()));
        refused.extend(gateway.into_iter().flat_map(kafka::reload));
        refused.sort();
        refused.dedup();
        refused
    }

    /// Reads changed files again until the process exits, and at once after SIGHUP (`hangup`).
    /// Warns of certificates that expire soon. Returns the source of the metrics about both.
    pub fn watch_files(
        &self,
        secret: ClusterSecret,
        gateway: Option<GatewayConfig>,
        hangup: Receiver<()>,
    ) -> TakeReadings {
        let shared = Arc::new((self.clone(), gateway, Mutex::new(Vec::new())));
        let watched = shared.clone();
        std::thread::spawn(move || {
            let ((security, gateway, refused), mut warned) = (&*watched, Vec::new());
            let mut interval = RELOAD_INTERVAL;
            loop {
                warn_of_ends(&security.expirations(gateway.as_ref()), &mut warned);
                if let Ok(()) = hangup.recv_timeout(interval) {
                    tracing::info!(
                        "SIGHUP: reloading certificates, keys, principals and the cluster secret; \
                         other settings need a restart"
                    );
                }
                let files = security.reload(&secret, gateway.as_ref());
                // A faulty principals file revokes credentials as soon as it has settled.
                interval = if files.is_empty() { RELOAD_INTERVAL } else { SETTLED_AFTER };
                *refused.lock().unwrap_or_else(PoisonError::into_inner) = files;
            }
        });
        Arc::new(move || {
            let (security, gateway, refused) = &*shared;
            Readings {
                certificates: security.expirations(gateway.as_ref()),
                refused_files: refused.lock().unwrap_or_else(PoisonError::into_inner).clone(),
                dropped_log_lines: log::dropped_lines(),
            }
        })
    }
}

/// A certificate is reported this long before its end.
const WARNING_DAYS: i64 = 30;

/// Logs each certificate that ends soon once a day. `warned` has what was logged last.
fn warn_of_ends(certificates: &[Expiration], warned: &mut Vec<(Expiration, i64)>) {
    let left = certificates.iter().map(|c| (c.clone(), c.days_left()));
    let ending: Vec<_> = left.filter(|(_, days)| *days < WARNING_DAYS).collect();
    for (certificate, days_left) in ending.iter().filter(|e| !warned.contains(e)) {
        let (file, ends) = (certificate.file.display(), certificate.day());
        if *days_left < 0 {
            tracing::error!(%file, ends,
                "a certificate has expired: connections fail until you replace it");
        } else {
            tracing::warn!(%file, ends, days_left, "a certificate expires soon: replace the file");
        }
    }
    *warned = ending;
}

#[derive(clap::Subcommand, Debug)]
pub enum TokenCommand {
    /// Print a new API token and add its hash to the principals file
    Create(NewToken),
}

#[derive(clap::Args, Debug)]
pub struct NewToken {
    /// Name of the principal; appears in logs
    name: String,
    /// read, member or admin; each role includes the previous ones
    #[arg(long)]
    role: Role,
    /// Limit the token to groups with these prefixes
    #[arg(long, value_name = "PREFIX,...", default_value = "*", value_parser = token_groups)]
    groups: Groups,
    /// Limit a member to --groups for reading too; with false, it can read all groups, as a router
    /// may need to
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    limit_reads: bool,
    /// The file that the nodes read with --principals
    #[arg(long, env = "BATON_PRINCIPALS", value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    output: Output,
}

fn token_groups(text: &str) -> Result<Groups, String> {
    if text.split(',').any(|prefix| prefix.starts_with(ONLY)) {
        return Err(format!("omit {ONLY} here; the command writes it to the file by itself"));
    }
    text.parse()
}

pub fn token(TokenCommand::Create(new): TokenCommand) -> Result<ExitCode> {
    let mut principal =
        Principal::new(&new.name, new.role, new.groups).map_err(anyhow::Error::msg)?;
    if !new.limit_reads {
        let usage = || baton_cli::Failure::usage("--limit-reads=false is only for --role member");
        principal = principal.allow_all_reads().ok_or_else(usage)?;
    }
    let token = create_token(&principal, &new.file)?;
    baton_cli::make_output_private();
    let limit = match &principal.groups {
        Groups::All => String::new(),
        prefixes => format!(" for groups that start with {prefixes}"),
    };
    let visible = match (principal.visible_groups(), &principal.groups) {
        (Groups::Prefixes(_), _) => "only these groups, as well as topics and the cluster's health",
        (Groups::All, Groups::All) => "all groups, including their keys and errors",
        (Groups::All, Groups::Prefixes(_)) => "all groups, including other teams' keys and errors",
    };
    baton_cli::print_note(&format!(
        "{} has the role {}{limit}. It can read {visible}.\nThe nodes accept this token within {} s \
         of a change to {}; a Kubernetes Secret can take over a minute to reach them. The token \
         will not be shown again.",
        principal.name,
        principal.role,
        RELOAD_INTERVAL.as_secs(),
        new.file.display()
    ));
    let (name, role) = (principal.name, principal.role.name());
    new.output.print(&serde_json::json!({"principal": name, "role": role, "token": token}), &token);
    Ok(ExitCode::SUCCESS)
}

/// Adds a token to the principals file, and returns it.
pub fn create_token(principal: &Principal, file: &Path) -> Result<String> {
    let token = new_token()
        .map_err(|e| anyhow!("cannot get random bytes from the operating system: {e}"))?;
    let add = || -> std::io::Result<()> {
        let mut file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(file)?;
        let mut content = Vec::new();
        file.read_to_end(&mut content)?;
        let (text, line) = (decode_text(&content), principal_line(principal, &token));
        let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
        file.write_all(&encode_like(&content, &format!("{separator}{line}")))?;
        file.sync_all()
    };
    add().with_context(|| format!("cannot change {}", file.display()))?;
    Ok(token)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command_line, serve};
    use baton_security::test_ca::TestCa;

    /// Checks the options of a node that other machines can reach.
    fn check(options: &[&str]) -> Result<Vec<String>, String> {
        let node = ["baton", "serve", "--node-id", "1", "--data", "d", "--http", "0.0.0.0:7600"];
        let cluster = ["--advertise", "a:7600", "--peers", "1=127.0.0.1:7700"];
        let argv = node.iter().chain(&cluster).chain(options);
        let argv: Vec<String> = argv.map(|a| a.to_string()).collect();
        match command_line(&argv, &|_| None).expect("no configuration file") {
            Ok(Command::Serve(options)) => serve::check(&options).map_err(|e| e.to_string()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn other_machines_are_let_in_only_with_tls_and_principals() {
        let dir = std::env::temp_dir().join(format!("baton-options-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a directory");
        let ca = TestCa::new().expect("a CA");
        ca.write(&dir, &ca.issue(&["a"]).expect("a certificate")).expect("written");
        let principal = Principal::new("ann", Role::Admin, Groups::All).expect("valid");
        create_token(&principal, &dir.join("principals")).expect("a token");
        let path = |name: &str| dir.join(name).display().to_string();
        let (cert, key, principals) = (path("cert.pem"), path("key.pem"), path("principals"));
        let tls = ["--tls-cert", &cert, "--tls-key", &key];
        let both = [&tls[..], &["--principals", &principals]].concat();

        assert_eq!(check(&both), Ok(vec![]));
        assert_eq!(check(&[&both[..], &["--insecure"]].concat()), Ok(vec![]));
        let warnings = check(&["--insecure"]).expect("allowed");
        assert!(matches!(&warnings[..], [w] if w.contains("--http 0.0.0.0:7600")), "{warnings:?}");
        for (options, word) in [
            (&[][..], "--principals"),
            (&tls, "--principals"),
            (&["--principals", &principals], "--tls-cert"),
            (&tls[..2], "--tls-key"),
            (&["--tls-ca", &cert], "--tls-cert"),
            (&["--tls-cert", &key, "--tls-key", &key], "no certificate"),
            (&["--principals", &cert], "line 1"),
        ] {
            let error = check(options).expect_err(word);
            assert!(error.contains(word) && !error.contains("BEGIN"), "{options:?}: {error}");
        }
        std::fs::remove_dir_all(dir).expect("removed");
    }
}
