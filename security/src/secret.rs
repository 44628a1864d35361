//! The cluster secret, with which nodes authenticate each other.
//!
//! The whole file is a secret, without white space at its ends and whatever its bytes. A file that
//! is a list has one secret in each line instead, so that nodes can accept an old and a new one:
//!
//! ```text
//! # until all nodes have the new secret
//! base64:YW4gb2xkIHBhc3NwaHJhc2Ugd2l0aCBibGFua3M=
//! 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
//! ```
//!
//! A file is a list only if every line looks like a generated key. Otherwise a line that anyone can
//! guess, such as the header of a PEM file, would be a secret.

use crate::{
    FileError,
    reload::Reloaded,
    text::{content_lines, decode_text},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use encoding_rs::Encoding;
use std::{collections::BTreeSet, fmt, path::PathBuf, sync::Arc};

const BYTES_MIN: usize = 16;
/// Minimum length of a key in a list, and the minimum number of different characters in it.
const KEY_LENGTH_MIN: usize = 32;
const KEY_VARIETY_MIN: usize = 6;
/// Maximum length of a list. A node that connects may have to try each secret.
const LIST_MAX: usize = 4;

pub type Secret = Arc<[u8]>;

/// The secrets that a node accepts. Clones share them.
#[derive(Clone)]
pub struct ClusterSecret(Arc<Reloaded<Vec<Secret>>>);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret")
    }
}

/// A single secret that never changes.
impl From<&str> for ClusterSecret {
    fn from(secret: &str) -> ClusterSecret {
        let secret = Secret::from(secret.as_bytes());
        let fixed = Reloaded::open(Vec::new(), move |_, _| Ok(vec![secret.clone()]));
        ClusterSecret(Arc::new(fixed.expect("no file is read")))
    }
}

impl ClusterSecret {
    pub fn open(file: PathBuf) -> Result<ClusterSecret, FileError> {
        let name = file.display().to_string();
        let parse = move |contents: &[Vec<u8>], previous: Option<&Vec<Secret>>| {
            let secrets = parse(&contents[0]).ok_or_else(|| {
                FileError(format!("the secret in {name} is too short; use at least 16 bytes"))
            })?;
            // It would cut this node off from all nodes that have not read the same change yet.
            if previous.is_some_and(|p| !p.iter().any(|secret| secrets.contains(secret))) {
                return Err(FileError(format!(
                    "{name} contains none of the secrets in use: list the old and the new secret \
                     first, or restart the node to replace the secret at once"
                )));
            }
            Ok(secrets)
        };
        Reloaded::open(vec![file], parse).map(|secrets| ClusterSecret(Arc::new(secrets)))
    }

    /// All secrets, in the order in which a node that connects tries them. There is at least one.
    pub fn all(&self) -> Arc<Vec<Secret>> {
        self.0.get()
    }

    /// Reads the file again. Returns it if its content is refused.
    pub fn reload(&self) -> Vec<PathBuf> {
        self.0.reload()
    }

    /// Resolves when this secret is no longer accepted.
    pub async fn removal_of(self, secret: Secret) {
        self.0.wait_for(|all| (!all.contains(&secret)).then_some(())).await
    }

    /// Why a file with this content may not mean what its author thinks.
    pub fn doubt(content: &[u8]) -> Option<&'static str> {
        let text = decode_text(content);
        let has_mark = Encoding::for_bom(content).is_some();
        let is_meant = |line: &str| key(line.trim()).is_some() || line.starts_with("# ");
        if list(&text).is_some() {
            None
        } else if has_mark {
            Some("begins with a byte order mark, which counts as part of the secret")
        } else if text.trim().contains('\n') && text.lines().any(is_meant) {
            Some(
                "has several lines, which count as one secret with their comments and line ends. \
                 In a list of up to 4 secrets, each line has at least 32 hexadecimal or base64 \
                 digits, or base64: followed by any other secret in base64",
            )
        } else {
            None
        }
    }
}

/// `None`: the content is too short.
fn parse(content: &[u8]) -> Option<Vec<Secret>> {
    let whole = Secret::from(content.trim_ascii());
    if whole.len() < BYTES_MIN {
        return None;
    }
    Some(list(&decode_text(content)).unwrap_or_else(|| vec![whole]))
}

fn list(text: &str) -> Option<Vec<Secret>> {
    let keys: Vec<Secret> =
        content_lines(text).map(|(_, line)| key(line)).collect::<Option<_>>()?;
    (1..=LIST_MAX).contains(&keys.len()).then_some(keys)
}

fn key(line: &str) -> Option<Secret> {
    if let Some(encoded) = line.strip_prefix("base64:") {
        let bytes = BASE64_STANDARD.decode(encoded.trim()).ok()?;
        return Some(Secret::from(bytes.trim_ascii())).filter(|secret| secret.len() >= BYTES_MIN);
    }
    let is_key = line.len() >= KEY_LENGTH_MIN
        && line.chars().all(|c| c.is_ascii_alphanumeric() || "+/=".contains(c))
        && line.chars().collect::<BTreeSet<char>>().len() >= KEY_VARIETY_MIN;
    is_key.then(|| line.as_bytes().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "9f86d081884c7d659a2feaa0c55ad015";
    const NEW: &str = "n4bQgYhMfWWaL+qgxVrQFaO/TxsrC4Is0V1sFbDwCgg=";

    fn secrets(content: impl AsRef<[u8]>) -> Vec<Vec<u8>> {
        parse(content.as_ref()).expect("long enough").iter().map(|s| s.to_vec()).collect()
    }

    #[test]
    fn a_file_that_is_no_list_is_one_secret_as_it_is() {
        for (content, is_doubtful) in [
            (format!(" {OLD}\r\n").into_bytes(), false),
            (b"a passphrase with blanks\n".to_vec(), false),
            (b"\x00\xff\n\x80\rrandom\n#bytes\x01\x02".to_vec(), false),
            (b"\xef\xbb\xbfa passphrase from Notepad".to_vec(), true),
            (b"# of production\na passphrase with blanks".to_vec(), true),
            (format!("-----BEGIN KEY-----\n{NEW}\n-----END KEY-----\n").into_bytes(), true),
            (format!("{}\n{OLD}", "=".repeat(40)).into_bytes(), true),
            (format!("the-secret-of-the-production-cluster\n{OLD}").into_bytes(), true),
            (format!("{NEW}\n").repeat(5).into_bytes(), true),
        ] {
            assert_eq!(secrets(&content), [content.trim_ascii()]);
            assert_eq!(ClusterSecret::doubt(&content).is_some(), is_doubtful, "{content:?}");
        }
        assert_eq!(parse(b"  too short      \n"), None);
    }

    #[test]
    fn a_list_has_one_secret_in_each_line() {
        for text in [format!("{OLD}\n{NEW}"), format!("\u{feff}# May\r\n{OLD} \r\n\r\n{NEW}")] {
            assert_eq!(secrets(&text), [OLD, NEW].map(str::as_bytes));
            assert_eq!(ClusterSecret::doubt(text.as_bytes()), None);
        }
        let any = b"\x00\xff any bytes\nat all\n";
        let list = secrets(format!("base64:{}\n{NEW}\n", BASE64_STANDARD.encode(any)));
        assert_eq!(list[0], secrets(any)[0]);
    }

    #[test]
    fn a_change_must_keep_a_secret() {
        let file = std::env::temp_dir().join(format!("baton-secret-{}", std::process::id()));
        std::fs::write(&file, OLD).expect("written");
        let secret = ClusterSecret::open(file.clone()).expect("valid");
        for (text, is_refused, first) in [
            (NEW, true, OLD),
            ("", true, OLD),
            (OLD, false, OLD),
            (&format!("{OLD}\n{NEW}"), false, OLD),
            (NEW, false, NEW),
        ] {
            std::fs::write(&file, text).expect("written");
            assert_eq!(secret.reload().contains(&file), is_refused, "{text}");
            assert_eq!(&*secret.all()[0], first.as_bytes());
        }
        std::fs::remove_file(file).expect("removed");
    }
}
