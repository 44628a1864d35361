//! Finds out why certificates cannot work, before a connection fails, and when they end.

use crate::FileError;
use rustls::{
    RootCertStore,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{
    fmt, io,
    path::{Path, PathBuf},
};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::{
    certificate::X509Certificate,
    extensions::{ExtendedKeyUsage, GeneralName},
    prelude::FromDer,
    time::ASN1Time,
};

/// What an operator can do about a certificate that cannot be repaired.
const REMEDY: &str = "create a new one, for example with `baton certificate node`";

/// The longest path of issuers that is followed. CAs that have signed each other form a loop.
const ISSUERS_MAX: usize = 4;

/// When the certificates in a file end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiration {
    pub file: PathBuf,
    /// Unix time in seconds.
    pub ends_at: i64,
}

impl Expiration {
    /// The certificates in a file that are needed together, so the first end counts.
    pub fn of_chain(file: &Path, chain: &[CertificateDer]) -> Option<Expiration> {
        Some(Expiration { file: file.into(), ends_at: ends(chain).min()? })
    }

    /// When the trusted CAs stop vouching for `chain`. If none of them has signed it, they are only
    /// for clients, and the last one to expire counts.
    pub fn of_authorities(
        file: &Path,
        authorities: &[CertificateDer],
        chain: &[CertificateDer],
    ) -> Option<Expiration> {
        let parsed: Vec<_> = authorities.iter().filter_map(parse).collect();
        let chain = chain.iter().filter_map(parse);
        let in_use = chain.filter_map(|c| trusted_until(&c, &parsed, ISSUERS_MAX)).max();
        Some(Expiration { file: file.into(), ends_at: in_use.or_else(|| ends(authorities).max())? })
    }

    /// Full days until the end, negative after it.
    pub fn days_left(&self) -> i64 {
        (self.ends_at - ASN1Time::now().timestamp()).div_euclid(24 * 3_600)
    }

    /// The day of the end, as `2030-12-31`.
    pub fn day(&self) -> String {
        ASN1Time::from_timestamp(self.ends_at).map_or_else(|_| "?".into(), day)
    }
}

/// When the last path from a certificate through its issuers expires. None if no CA has signed it.
///
/// An old and a new CA often have the same name, so only the signature tells them apart. A CA that
/// was renewed with the same key is a second path.
fn trusted_until(
    certificate: &X509Certificate,
    authorities: &[X509Certificate],
    issuers_max: usize,
) -> Option<i64> {
    let issuers_left = issuers_max.checked_sub(1)?;
    let has_signed = |ca: &&X509Certificate| {
        ca.subject().as_raw() == certificate.issuer().as_raw()
            && certificate.verify_signature(Some(ca.public_key())).is_ok()
    };
    let path_end = |ca: &X509Certificate| {
        let own = ca.validity().not_after.timestamp();
        if ca.subject().as_raw() == ca.issuer().as_raw() {
            return own;
        }
        trusted_until(ca, authorities, issuers_left).map_or(own, |above| above.min(own))
    };
    authorities.iter().filter(has_signed).map(path_end).max()
}

fn ends(certificates: &[CertificateDer]) -> impl Iterator<Item = i64> {
    certificates.iter().filter_map(|c| Some(parse(c)?.validity().not_after.timestamp()))
}

fn parse<'a>(certificate: &'a CertificateDer) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

fn day(time: ASN1Time) -> String {
    time.to_datetime().date().to_string()
}

/// The certificate of a node, and who trusts it.
pub struct NodeCertificate<'a> {
    pub file: &'a Path,
    pub chain: &'a [CertificateDer<'static>],
    /// The CA of the nodes. None: only clients connect with TLS, and their CA is unknown.
    pub authorities: Option<(&'a Path, &'a RootCertStore)>,
}

impl NodeCertificate<'_> {
    /// Checks dates, usages, names and the chain. The error says what clients or other nodes would
    /// refuse.
    pub fn check(&self, provider: &CryptoProvider) -> Result<(), FileError> {
        self.problem(provider).map_or(Ok(()), |why| {
            Err(FileError(format!("the certificate in {} {why}", self.file.display())))
        })
    }

    fn problem(&self, provider: &CryptoProvider) -> Option<String> {
        let leaf = parse(&self.chain[0])?;
        let usages = leaf.extended_key_usage().ok().flatten().map(|e| e.value);
        let has = |usage: fn(&ExtendedKeyUsage) -> bool| usages.is_none_or(|u| u.any || usage(u));
        let now = ASN1Time::now();
        if leaf.validity().not_after < now {
            return Some(format!("expired on {}: {REMEDY}", day(leaf.validity().not_after)));
        }
        if leaf.validity().not_before > now {
            let begin = day(leaf.validity().not_before);
            return Some(format!(
                "is not valid until {begin}: wait, or correct the clock of this machine"
            ));
        }
        if leaf.is_ca() {
            return Some(format!(
                "is a CA, as created by `openssl req -x509`: curl accepts that for a server, Baton \
                 and many other programs do not. Let this CA sign a certificate for the node, or \
                 {REMEDY}"
            ));
        }
        if !has_names(&leaf) {
            return Some(format!(
                "has no subjectAltName, and no client reads the common name any more: {REMEDY}"
            ));
        }
        if !has(|u| u.server_auth) {
            return Some(format!("may not be used by a server (serverAuth is missing): {REMEDY}"));
        }
        let (ca, roots) = self.authorities?;
        if !has(|u| u.client_auth) {
            return Some(format!(
                "may not be used by a client (clientAuth is missing), but a node connects to other \
                 nodes with it: {REMEDY}"
            ));
        }
        let end_entity = EndEntityCert::try_from(&self.chain[0]).ok()?;
        let algorithms = provider.signature_verification_algorithms.all;
        let verify = |usage| {
            let (rest, now) = (&self.chain[1..], UnixTime::now());
            end_entity.verify_for_usage(algorithms, &roots.roots, rest, now, usage, None, None)
        };
        let failed = verify(KeyUsage::server_auth()).and(verify(KeyUsage::client_auth())).err()?;
        Some(match failed {
            webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey => format!(
                "is not signed by the CA in {}: sign it with this CA, or add the other CA to the \
                 file. Intermediate certificates belong in the certificate file",
                ca.display()
            ),
            other => format!("cannot be verified with the CA in {}: {other}", ca.display()),
        })
    }

    /// Whether a client that connects to `host` accepts the certificate. The error names its hosts.
    pub fn check_host(&self, host: &ServerName) -> Result<(), FileError> {
        let Ok(certificate) = EndEntityCert::try_from(&self.chain[0]) else { return Ok(()) };
        certificate.verify_is_valid_for_subject_name(host).map_err(|_| {
            let names = parse(&self.chain[0]).map(|c| names(&c)).unwrap_or_default();
            FileError(format!(
                "the certificate in {} is for {}, not for {}, where others connect: {REMEDY}",
                self.file.display(),
                names.join(", "),
                host.to_str()
            ))
        })
    }
}

fn has_names(certificate: &X509Certificate) -> bool {
    !names(certificate).is_empty()
}

fn names(certificate: &X509Certificate) -> Vec<String> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|e| &e.value.general_names);
    names
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_string()),
            GeneralName::IPAddress(bytes) => Some(match **bytes {
                [a, b, c, d] => std::net::Ipv4Addr::new(a, b, c, d).to_string(),
                _ => <[u8; 16]>::try_from(*bytes).map(std::net::Ipv6Addr::from).ok()?.to_string(),
            }),
            _ => None,
        })
        .collect()
}

/// Adds to the error of a handshake what it means, if the words of the TLS library do not tell.
pub fn explained(error: io::Error, trusts_nobody: bool) -> io::Error {
    use rustls::{CertificateError as C, Error::InvalidCertificate};
    let why = match error.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>()) {
        Some(InvalidCertificate(C::UnknownIssuer)) if trusts_nobody => {
            "this machine has no CA certificates: install the package ca-certificates, or specify \
             the server's CA"
        }
        Some(InvalidCertificate(C::UnknownIssuer)) => {
            "the peer's certificate is not signed by a trusted CA: specify its CA"
        }
        Some(InvalidCertificate(C::Other(other)))
            if other.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) =>
        {
            "the peer's certificate is a CA, as created by `openssl req -x509`: let this CA sign \
             another certificate for the server, for example with `baton certificate node`"
        }
        Some(InvalidCertificate(C::InvalidPurpose | C::InvalidPurposeContext { .. })) => {
            "the peer's certificate has the wrong key usage: nodes need serverAuth and clientAuth, \
             clients need clientAuth"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), Explained { why, error })
}

/// Whether a handshake has failed because this side refuses the certificate of the other one.
pub fn is_refused_certificate(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| {
        inner.is::<Explained>()
            || matches!(inner.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
    })
}

#[derive(Debug)]
struct Explained {
    why: &'static str,
    error: io::Error,
}

impl fmt::Display for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.why, self.error)
    }
}

impl std::error::Error for Explained {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.error)
    }
}
