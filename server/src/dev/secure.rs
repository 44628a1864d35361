//! Certificates and tokens for `baton dev --secure`.

use crate::{certificate, data_dir, security::create_token};
use anyhow::{Context, Result};
use baton_security::{Groups, Principal, Role, authority::Holder};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The directory with the files. They stay valid for later starts.
pub struct SecureFiles(PathBuf);

impl SecureFiles {
    /// Creates the files at the first start.
    pub fn open(data: &Path) -> Result<SecureFiles> {
        let dir = data.join("secure");
        // A directory that an earlier version created has no `complete` and no key of the CA.
        // There, `ca.pem` was written last.
        let is_complete = dir.join("complete").exists()
            || dir.join("ca.pem").exists() && !dir.join("ca.key").exists();
        if !is_complete {
            let _ = fs::remove_dir_all(&dir);
            fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
            create(&dir)?;
        }
        // The printed commands then work in every directory.
        Ok(SecureFiles(dir.canonicalize()?))
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    /// The options of a node.
    pub fn node_options(&self) -> Vec<String> {
        let files = [
            ("--tls-cert", "node.pem"),
            ("--tls-key", "node.key"),
            ("--tls-ca", "ca.pem"),
            ("--principals", "principals"),
        ];
        files.into_iter().flat_map(|(option, file)| [option.into(), self.path(file)]).collect()
    }

    /// The options of an administrator.
    pub fn client(&self) -> baton_cli::Security {
        let (ca, token_file) = (self.0.join("ca.pem"), self.0.join("admin.token"));
        baton_cli::Security { ca: Some(ca), token_file: Some(token_file), cluster: None }
    }

    /// Commands to try, for a cluster whose first node has this address.
    pub fn commands(&self, http: &str) -> String {
        let (ca, admin, reader) =
            (self.path("ca.pem"), self.path("admin.token"), self.path("reader.token"));
        format!(
            "  export BATON_SERVERS=https://{http} BATON_CA={ca} BATON_TOKEN_FILE={admin}
  baton status
  baton topic declare hello --partitions 4
  curl --cacert {ca} -H \"authorization: Bearer $(cat {admin})\" https://{http}/v1/whoami
The read role cannot change anything:
  baton topic delete hello --token-file {reader}
For a new worker: baton token create NAME --role member --groups PREFIX --file {}",
            self.path("principals")
        )
    }
}

/// For a cluster that nobody else reaches. Its certificates need no renewal.
const DAYS: u32 = 3_650;

fn create(dir: &Path) -> Result<()> {
    let authority = certificate::create_authority(dir, "Baton development CA", DAYS)?;
    let hosts = ["localhost", "127.0.0.1"];
    certificate::create(&authority, (Holder::Node, &hosts), (dir, "node"), DAYS)?;
    // The upstream decides what Kafka clients may do.
    data_dir::write_new(&dir.join("principals"), b"* admin * kafka\n", 0o600)?;
    for (name, role) in [("admin", Role::Admin), ("member", Role::Member), ("reader", Role::Read)] {
        let principal = Principal::new(name, role, Groups::All).map_err(anyhow::Error::msg)?;
        let token = create_token(&principal, &dir.join("principals"))?;
        data_dir::write_new(&dir.join(format!("{name}.token")), token.as_bytes(), 0o600)?;
    }
    // The last file: without it, the next start creates all of them again.
    data_dir::write_new(&dir.join("complete"), b"", 0o600)
}
