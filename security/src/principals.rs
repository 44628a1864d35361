//! The principals file: who may use a cluster, and in which role.
//!
//! ```text
//! # name    role    groups             credential
//! alice     admin   *                  sha256:2c26b4…
//! billing   member  billing-,invoices  sha256:fcde2b…
//! oncall    admin   only:billing-      sha256:7d865e…
//! exporter  read    *                  certificate
//! shop      member  shop-              kafka
//! ```
//!
//! The same roles apply to the requests of HTTP and of Kafka clients.
//!
//! A name may have several lines, so that a token can be replaced while both are valid.

mod faulty;

use crate::{
    FileError,
    reload::Reloaded,
    text::{content_lines, decode_text},
    tls::NO_DNS_NAME,
};
use sha2::{Digest, Sha256};
use std::{collections::BTreeSet, fmt, path::PathBuf, str::FromStr, sync::Arc, time::Instant};
use subtle::ConstantTimeEq;

/// What a principal may do. Each role includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Read groups, topics and the cluster.
    Read,
    /// Be a member of the principal's groups.
    Member,
    /// Everything.
    Admin,
}

impl Role {
    pub const ALL: [Role; 3] = [Role::Read, Role::Member, Role::Admin];
    pub fn name(self) -> &'static str {
        match self {
            Role::Read => "read",
            Role::Member => "member",
            Role::Admin => "admin",
        }
    }
}
impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
impl FromStr for Role {
    type Err = String;
    fn from_str(text: &str) -> Result<Role, String> {
        let role = Role::ALL.into_iter().find(|r| r.name() == text);
        role.ok_or_else(|| format!("{text:?} is not a role; use read, member or admin"))
    }
}

/// The groups to which a principal is limited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Groups {
    All,
    /// Groups whose id starts with one of these texts.
    Prefixes(Vec<String>),
}
impl Groups {
    pub fn contains(&self, group: &str) -> bool {
        match self {
            Groups::All => true,
            Groups::Prefixes(prefixes) => prefixes.iter().any(|p| group.starts_with(p)),
        }
    }
}
impl fmt::Display for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Groups::All => f.write_str("*"),
            Groups::Prefixes(prefixes) => f.write_str(&prefixes.join(",")),
        }
    }
}
impl FromStr for Groups {
    type Err = String;
    fn from_str(text: &str) -> Result<Groups, String> {
        if text == "*" {
            return Ok(Groups::All);
        }
        let prefixes: Vec<String> = text.split(',').map(String::from).collect();
        if prefixes
            .iter()
            .any(|p| p.is_empty() || p.contains(|c: char| c.is_whitespace() || c == '*'))
        {
            return Err(format!(
                "{text:?} is not a list of group prefixes; write * for all groups, or for example \
                 billing-,invoices"
            ));
        }
        Ok(Groups::Prefixes(prefixes))
    }
}

/// An authenticated user or program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    pub name: String,
    pub role: Role,
    pub groups: Groups,
    /// `groups` limits every request. Otherwise it limits only what a member may change.
    is_limited: bool,
}

impl Principal {
    /// Creates a principal with a valid name. `groups` limits all its requests.
    pub fn new(name: &str, role: Role, groups: Groups) -> Result<Principal, String> {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
        if name.is_empty() || name.len() > 64 || !name.chars().all(is_valid) {
            return Err(format!(
                "{name:?} is not a valid principal name; use 1 to 64 letters, digits, - _ . or @"
            ));
        }
        let is_limited = groups != Groups::All;
        Ok(Principal { name: name.into(), role, groups, is_limited })
    }

    /// Lets a member read all groups. None for another role, which its prefixes always limit.
    pub fn allow_all_reads(self) -> Option<Principal> {
        let is_possible = self.role == Role::Member || !self.is_limited;
        is_possible.then_some(Principal { is_limited: false, ..self })
    }

    /// The groups that the principal may read.
    pub fn visible_groups(&self) -> &Groups {
        if self.is_limited { &self.groups } else { &Groups::All }
    }

    /// Checks the role for one group, or with None for all. The error says what is missing.
    pub fn check(&self, needed: Role, group: Option<&str>) -> Result<(), String> {
        if self.role < needed {
            let Principal { name, role, .. } = self;
            return Err(format!("{name} has the role {role}; this request needs {needed}"));
        }
        let Principal { name, groups, is_limited, .. } = self;
        if group.map_or(*groups == Groups::All, |group| groups.contains(group)) {
            Ok(())
        } else if *is_limited && group.is_none() {
            Err(format!(
                "{name} is limited to groups that start with {groups}, and this request concerns \
                 the whole cluster; use a credential whose groups are *"
            ))
        } else if *is_limited {
            Err(format!("{name} is limited to groups that start with {groups}"))
        } else if needed == Role::Member {
            Err(format!("{name} may join only groups that start with {groups}"))
        } else {
            Ok(())
        }
    }

    /// Combines the incarnation that a member sends with its principal: the first half identifies
    /// the principal, the second half the process. The coordinator stores the result, so another
    /// principal cannot continue the member, and no node keeps a table for it.
    pub fn bind_incarnation(&self, incarnation: u128) -> u128 {
        let process = half_hash(&incarnation.to_be_bytes());
        u128::from(principal_hash(&self.name)) << 64 | u128::from(process)
    }
}

const EVERYONE: &str = "*";
/// Precedes groups that limit a member's reads too. Other roles are limited even without it.
pub const ONLY: &str = "only:";

#[derive(Clone, Debug)]
enum Credential {
    /// The SHA-256 hash of a token. Tokens are random, so they need neither salt nor a slow hash.
    /// `is_marked`: the line has [`ONLY`], which is part of the hash unless it was added by hand.
    Token { hash: [u8; 32], is_marked: bool },
    /// A certificate of the CA with the name of the principal as a DNS name.
    Certificate,
    /// The client has authenticated at the upstream Kafka cluster with the name of the principal.
    /// The name [`EVERYONE`] is for all Kafka clients without a line of their own.
    Kafka,
}

/// Why a client is not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthenticationError {
    #[error("the request has neither a token nor a client certificate")]
    Missing,
    #[error("the token is not valid")]
    Token,
    #[error("the names in the client certificate belong to no principal")]
    Certificate,
    #[error(
        "the client certificate has no DNS name (subjectAltName), which must be the principal's \
         name; the common name is not used. `baton certificate client` creates such a certificate"
    )]
    NoDnsName,
}

/// Finds the principal of a client in the principals file.
pub struct Authenticator {
    principals: Reloaded<Principals>,
    file: PathBuf,
}

type Principals = Vec<(Arc<Principal>, Credential)>;

fn no_principal(file: &str) -> FileError {
    FileError(format!(
        "{file} contains no principal, so nobody could use the cluster: add one with `baton token \
         create`"
    ))
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authenticator")
    }
}

impl Authenticator {
    pub fn open(file: PathBuf) -> Result<Authenticator, FileError> {
        let name = file.display().to_string();
        let parse = move |contents: &[Vec<u8>], previous: Option<&Principals>| {
            let principals =
                parse(&decode_text(&contents[0])).map_err(|e| FileError(format!("{name}: {e}")))?;
            // A full disk or an interrupted script leaves an empty file. It would lock everybody out.
            if principals.is_empty() && previous.is_some_and(|p| !p.is_empty()) {
                return Err(no_principal(&name));
            }
            Ok(principals)
        };
        Reloaded::open(vec![file.clone()], parse)
            .map(|principals| Authenticator { principals, file })
    }

    /// Fails if the file contains no principal, so that nobody can use the cluster.
    pub fn check(&self) -> Result<(), FileError> {
        let name = self.file.display().to_string();
        if self.principals.get().is_empty() { Err(no_principal(&name)) } else { Ok(()) }
    }

    /// The names of the members that have prefixes, but can read all groups.
    pub fn members_reading_all(&self) -> BTreeSet<String> {
        let principals = self.principals.get();
        let unlimited = principals.iter().filter(|(p, _)| p.groups != Groups::All && !p.is_limited);
        unlimited.map(|(p, _)| p.name.clone()).collect()
    }

    /// A hash of the principals in use. It ignores comments, spacing and the order of lines.
    pub fn digest(&self) -> u64 {
        let principals = self.principals.get();
        let lines: BTreeSet<String> = principals.iter().map(|(p, c)| format_line(p, c)).collect();
        half_hash(String::from_iter(lines).as_bytes())
    }

    /// Reads the file again. Returns it if its content is refused. Such a file still revokes the
    /// credentials that were deleted from it, once it has [settled](crate::SETTLED_AFTER).
    pub fn reload(&self) -> Vec<PathBuf> {
        self.reload_at(Instant::now())
    }

    fn reload_at(&self, now: Instant) -> Vec<PathBuf> {
        self.principals.reload_or_salvage(now, |contents, previous| {
            faulty::drop_deleted(&decode_text(&contents[0]), previous)
        })
    }

    /// Calls `find`, now and after each change of the principals, until it finds something.
    pub async fn wait_for<R>(&self, find: impl Fn() -> Option<R>) -> R {
        self.principals.wait_for(|_| find()).await
    }

    /// The principal of a token, or without a token of the DNS names in a client certificate.
    pub fn authenticate(
        &self,
        token: Option<&str>,
        certificate_names: &[String],
    ) -> Result<Arc<Principal>, AuthenticationError> {
        let principals = self.principals.get();
        let find = |is_valid: &dyn Fn(&Principal, &Credential) -> bool| {
            principals.iter().find(|(p, c)| is_valid(p, c)).map(|(p, _)| p.clone())
        };
        if let Some(token) = token {
            let (plain, marked) = (token_hash(token, false), token_hash(token, true));
            return find(&|_, credential| {
                let Credential::Token { hash, is_marked } = credential else { return false };
                bool::from(hash.ct_eq(&plain)) || *is_marked && bool::from(hash.ct_eq(&marked))
            })
            .ok_or(AuthenticationError::Token);
        }
        match certificate_names {
            [] => return Err(AuthenticationError::Missing),
            [name] if name == NO_DNS_NAME => return Err(AuthenticationError::NoDnsName),
            _ => {}
        }
        find(&|principal, credential| {
            matches!(credential, Credential::Certificate)
                && certificate_names.contains(&principal.name)
        })
        .ok_or(AuthenticationError::Certificate)
    }

    /// The principal of a Kafka client with this name at the upstream. `None`: the client has not
    /// authenticated there.
    pub fn kafka_client(&self, name: Option<&str>) -> Option<Arc<Principal>> {
        let principals = self.principals.get();
        let find = |name: &str| {
            let mut principals = principals.iter();
            principals.find(|(p, c)| matches!(c, Credential::Kafka) && p.name == name)
        };
        name.and_then(find).or_else(|| find(EVERYONE)).map(|(p, _)| p.clone())
    }
}

/// A number that identifies a principal.
pub fn principal_hash(name: &str) -> u64 {
    half_hash(name.as_bytes())
}

fn half_hash(bytes: &[u8]) -> u64 {
    let hash = Sha256::digest(bytes);
    u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}

/// Principals files store this hash, so any change would lock tokens out. A marked token is hashed
/// after the byte 0xff, which no text starts with. It is thus invalid on a line without [`ONLY`].
fn token_hash(token: &str, is_marked: bool) -> [u8; 32] {
    let marker: &[u8] = if is_marked { &[0xff] } else { &[] };
    Sha256::new_with_prefix(marker).chain_update(token).finalize().into()
}

/// A random token of 256 bits.
pub fn new_token() -> Result<String, getrandom::Error> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)?;
    Ok(format!("baton_{}", hex::encode(bytes)))
}

/// The line of the principals file for a principal with this token. It contains only the hash.
pub fn principal_line(principal: &Principal, token: &str) -> String {
    let is_marked = principal.is_limited;
    format_line(principal, &Credential::Token { hash: token_hash(token, is_marked), is_marked })
}

fn format_line(principal: &Principal, credential: &Credential) -> String {
    let Principal { name, role, groups, is_limited } = principal;
    let is_marked = matches!(credential, Credential::Token { is_marked: true, .. })
        || *role == Role::Member && *is_limited;
    let mark = if is_marked { ONLY } else { "" };
    let credential = match credential {
        Credential::Token { hash, .. } => format!("sha256:{}", hex::encode(hash)),
        Credential::Certificate => "certificate".into(),
        Credential::Kafka => "kafka".into(),
    };
    format!("{name} {role} {mark}{groups} {credential}\n")
}

fn parse(text: &str) -> Result<Principals, String> {
    let lines = content_lines(text);
    lines
        .map(|(number, line)| parse_line(line).map_err(|e| format!("line {number}: {e}")))
        .collect()
}

fn parse_line(line: &str) -> Result<(Arc<Principal>, Credential), String> {
    let mut fields: Vec<&str> = line.split_whitespace().collect();
    // A comment can only follow the credential, because a group prefix may start with `#`.
    if fields.get(4).is_some_and(|field| field.starts_with('#')) {
        fields.truncate(4);
    }
    // The line is not part of the error, because it may contain a token by mistake.
    let [name, role, groups, credential] = fields[..] else {
        return Err("expected: name role groups credential".into());
    };
    let role = role.parse()?;
    // People also write the mark before each prefix, or before a later one.
    let is_marked = groups.split(',').any(|prefix| prefix.starts_with(ONLY));
    let prefixes = groups.split(',').map(|prefix| prefix.strip_prefix(ONLY).unwrap_or(prefix));
    let groups = prefixes.collect::<Vec<_>>().join(",").parse()?;
    let credential = match credential.strip_prefix("sha256:") {
        Some(hash) => Credential::Token {
            hash: parse_hash(hash).ok_or("a hash has 64 hexadecimal digits after sha256:")?,
            is_marked,
        },
        None if credential == "certificate" => Credential::Certificate,
        None if credential == "kafka" => Credential::Kafka,
        None => return Err("the credential must be sha256:HASH, certificate or kafka".into()),
    };
    let is_limited = (is_marked || role != Role::Member) && groups != Groups::All;
    let principal = match credential {
        Credential::Kafka if name == EVERYONE => {
            Principal { name: name.into(), role, groups, is_limited }
        }
        _ => Principal { is_limited, ..Principal::new(name, role, groups)? },
    };
    Ok((Arc::new(principal), credential))
}

fn parse_hash(digits: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    hex::decode_to_slice(digits, &mut hash).ok()?;
    Some(hash)
}

#[cfg(test)]
mod tests;
