//! `baton certificate`: makes the certificates of a cluster without a CA of its own.

use anyhow::{Context, Result, bail};
use baton_cli::Output;
use baton_security::{
    authority::{Authority, CertifiedKey, Holder},
    read_text,
};
use std::{
    fs::{DirBuilder, OpenOptions},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

const CA: &str = "ca";
const DAY: Duration = Duration::from_secs(24 * 3_600);

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Create a CA: ca.pem for all nodes and clients, and the private key ca.key
    Ca {
        /// Directory for both files
        #[arg(long, value_name = "DIR", default_value = ".")]
        out: PathBuf,
        /// Days until the certificate expires
        #[arg(long, value_name = "N", default_value = "3650", value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
        #[command(flatten)]
        output: Output,
    },
    /// Create a node certificate
    Node {
        /// All host names and IP addresses of the node: in --peers, in --advertise, and what clients use
        #[arg(value_name = "HOST", required = true)]
        hosts: Vec<String>,
        #[command(flatten)]
        files: Files,
    },
    /// Create a client certificate, which a user or program can use instead of an API token
    Client {
        /// The name in the principals file
        name: String,
        #[command(flatten)]
        files: Files,
    },
}

#[derive(clap::Args, Debug)]
pub struct Files {
    /// Directory with ca.pem and ca.key
    #[arg(long, value_name = "DIR", default_value = ".")]
    ca: PathBuf,
    /// Directory for the certificate and its key; existing files are never overwritten
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// Days until the certificate expires
    #[arg(long, value_name = "N", default_value = "365", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    #[command(flatten)]
    output: Output,
}

pub fn run(command: Command) -> Result<ExitCode> {
    let shown = |paths: [PathBuf; 2]| paths.map(|path| path.display().to_string());
    let (output, text, [certificate, key]) = match command {
        Command::Ca { out, days, output } => {
            create_authority(&out, "Baton CA", days)?;
            let [certificate, key] = shown([out.join("ca.pem"), out.join("ca.key")]);
            let text = format!(
                "{certificate} is for all nodes (--tls-ca) and clients (BATON_CA). Keep {key} on a \
                 machine that only administrators use: it signs the certificates of nodes and \
                 clients."
            );
            (output, text, [certificate, key])
        }
        Command::Node { hosts, files } => {
            let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
            let paths = shown(files.issue(Holder::Node, &hosts)?);
            let [certificate, key] = paths.each_ref().map(|path| baton_cli::text::shell_word(path));
            let text = format!("For `baton serve`: --tls-cert {certificate} --tls-key {key}");
            (files.output, text, paths)
        }
        Command::Client { name, files } => {
            let [certificate, key] = shown(files.issue(Holder::Client, &[&name])?);
            let text = format!(
                "{certificate} and {key} are for {name}. The principals file needs a line that \
                 ends in `certificate`, for example: {name} read * certificate"
            );
            (files.output, text, [certificate, key])
        }
    };
    output.print(&serde_json::json!({"certificate": certificate, "key": key}), &text);
    Ok(ExitCode::SUCCESS)
}

/// Makes `ca.pem` and `ca.key` in a directory.
pub fn create_authority(out: &Path, name: &str, days: u32) -> Result<Authority> {
    let (authority, key) =
        Authority::create(name, DAY * days).context("cannot create the CA certificate")?;
    let certificate = authority.certificate().to_string();
    write(out, CA, &CertifiedKey { certificate, key })?;
    Ok(authority)
}

/// Makes `NAME.pem` and `NAME.key` in a directory. Returns their paths.
pub fn create(
    authority: &Authority,
    (holder, names): (Holder, &[&str]),
    (out, file): (&Path, &str),
    days: u32,
) -> Result<[PathBuf; 2]> {
    let issued = authority.issue(holder, names, DAY * days);
    write(out, file, &issued.context("cannot create the certificate")?)
}

impl Files {
    fn issue(&self, holder: Holder, names: &[&str]) -> Result<[PathBuf; 2]> {
        for name in names {
            check_name(name)?;
        }
        let read = |name: &str| {
            let path = self.ca.join(name);
            read_text(&path).with_context(|| {
                format!(
                    "cannot read {}; create a CA with `baton certificate ca`, or name its \
                     directory with --ca",
                    path.display()
                )
            })
        };
        let authority = Authority::open(&read("ca.pem")?, &read("ca.key")?)
            .with_context(|| format!("cannot use the CA in {}", self.ca.display()))?;
        // A colon is not allowed in file names of some systems.
        let file = names[0].replace(':', "-").replace('*', "any");
        if file == CA {
            bail!("the certificate would overwrite the CA certificate; put another name first");
        }
        let paths = create(&authority, (holder, names), (&self.out, &file), self.days)?;
        if let Some(warning) = self.describe_early_expiry(&authority) {
            baton_cli::print_error(&warning);
        }
        Ok(paths)
    }

    /// A warning if the CA expires at least a day before a certificate that is issued now.
    fn describe_early_expiry(&self, authority: &Authority) -> Option<String> {
        let ca = authority.expiration(&self.ca.join("ca.pem"))?;
        (ca.days_left() + 1 < i64::from(self.days)).then(|| {
            format!(
                "warning: the CA in {} is valid only until {}, so the new certificate cannot be \
                 used for its full {} days. Replace the CA, and issue the certificate again",
                ca.file.display(),
                ca.day(),
                self.days
            )
        })
    }
}

/// Certificates contain host names without port and scheme.
fn check_name(name: &str) -> Result<()> {
    let is_ip = name.parse::<std::net::IpAddr>().is_ok();
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.*".contains(c);
    if !is_ip && (name.is_empty() || name.starts_with('.') || !name.chars().all(is_valid)) {
        bail!(
            "{name:?} cannot be in a certificate: write a host name or an IP address without port \
             and scheme, or a name of letters, digits, - _ and ."
        );
    }
    Ok(())
}

/// Writes `NAME.pem` and `NAME.key`, which only this user can read. Replaces nothing.
fn write(out: &Path, name: &str, issued: &CertifiedKey) -> Result<[PathBuf; 2]> {
    let paths = [out.join(format!("{name}.pem")), out.join(format!("{name}.key"))];
    if let Some(path) = paths.iter().find(|path| path.exists()) {
        bail!(
            "{} already exists and will not be overwritten: move it, or choose another directory \
             with --out",
            path.display()
        );
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(out)
        .with_context(|| format!("cannot create {}", out.display()))?;
    for (path, text, mode) in
        [(&paths[1], &issued.key, 0o600), (&paths[0], &issued.certificate, 0o644)]
    {
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
        file.and_then(|mut f| f.write_all(text.as_bytes()).and_then(|()| f.sync_all()))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_security::{NodeTls, TlsFiles};
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_certificate_that_outlives_its_ca_causes_a_warning() {
        let (authority, _) = Authority::create("Baton CA", 30 * DAY).unwrap();
        let warning = |days| {
            let files =
                Files { ca: "old".into(), out: ".".into(), days, output: Output::default() };
            files.describe_early_expiry(&authority)
        };
        assert_eq!(warning(30), None);
        assert!(warning(365).unwrap().contains("the CA in old/ca.pem is valid only until"));
    }

    #[test]
    fn the_files_work_together_and_are_never_replaced() {
        let dir = std::env::temp_dir().join(format!("baton-certificate-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        let files =
            || Files { ca: dir.clone(), out: dir.join("new"), days: 30, output: Output::default() };
        let node = |hosts: &[&str]| {
            let hosts = hosts.iter().map(|h| h.to_string()).collect();
            run(Command::Node { hosts, files: files() }).map_err(|e| format!("{e:#}"))
        };
        assert!(node(&["node1"]).unwrap_err().contains("baton certificate ca"));
        let ca = || run(Command::Ca { out: dir.clone(), days: 3_650, output: Output::default() });
        let _ = ca().unwrap();
        let _ = node(&["node1", "10.0.0.1"]).unwrap();
        let _ = run(Command::Client { name: "ann".into(), files: files() }).unwrap();

        let path = |name: &str| dir.join("new").join(name);
        let tls = NodeTls::open(TlsFiles {
            certificate: path("node1.pem"),
            key: path("node1.key"),
            ca: Some(dir.join("ca.pem")),
        })
        .unwrap();
        tls.check().unwrap();
        tls.check_address("10.0.0.1:7700").unwrap();
        assert!(
            tls.check_address("node2:7700").unwrap_err().to_string().contains("node1, 10.0.0.1")
        );
        for key in [dir.join("ca.key"), path("node1.key"), path("ann.key")] {
            assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o77, 0, "{key:?}");
        }

        let before = fs::read(path("node1.key")).unwrap();
        assert!(node(&["node1"]).unwrap_err().contains("will not be overwritten"));
        assert!(ca().is_err());
        assert_eq!(fs::read(path("node1.key")).unwrap(), before);
        for bad in ["http://node1", "node1:7600", "a b", "", "../x", "ca"] {
            assert!(node(&[bad]).is_err(), "{bad}");
        }
        fs::remove_dir_all(&dir).unwrap();
    }
}
