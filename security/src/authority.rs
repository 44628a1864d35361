//! Issues certificates: for a cluster without a CA of its own, for development and for tests.

use crate::certificates::Expiration;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::{
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub use rcgen::Error as IssueError;

/// A certificate with its key, both as PEM.
pub struct CertifiedKey {
    pub certificate: String,
    pub key: String,
}

/// Who presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Holder {
    /// A node, which is a server for clients, and a client of other nodes.
    Node,
    /// A user or a program.
    Client,
}

/// The clocks of other machines may be behind by this time.
const CLOCK_MARGIN: Duration = Duration::from_secs(3_600);

/// A certificate authority.
pub struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority. Returns its key as PEM too.
    pub fn create(name: &str, valid: Duration) -> Result<(Self, String), IssueError> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, valid);
        let key = generate_key()?;
        let (certificate, pem) = (params.self_signed(&key)?.pem(), key.serialize_pem());
        Ok((Self { certificate, issuer: Issuer::new(params, key) }, pem))
    }

    /// An authority with this certificate and key, both as PEM.
    pub fn open(certificate: &str, key: &str) -> Result<Self, IssueError> {
        let issuer = Issuer::from_ca_cert_pem(certificate, KeyPair::from_pem(key)?)?;
        Ok(Self { certificate: certificate.into(), issuer })
    }

    /// The certificate of the authority as PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// When the authority's certificate expires. `file` is where it is stored.
    pub fn expiration(&self, file: &Path) -> Option<Expiration> {
        let certificate = CertificateDer::from_pem_slice(self.certificate.as_bytes()).ok()?;
        Expiration::of_chain(file, &[certificate])
    }

    /// Issues a certificate with these host names or IP addresses. For a client they are the name of
    /// its principal.
    pub fn issue(
        &self,
        holder: Holder,
        names: &[&str],
        valid: Duration,
    ) -> Result<CertifiedKey, IssueError> {
        let mut params = params(holder, names)?;
        set_validity(&mut params, valid);
        self.sign(params)
    }

    pub(crate) fn sign(&self, params: CertificateParams) -> Result<CertifiedKey, IssueError> {
        let key = generate_key()?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(CertifiedKey { certificate, key: key.serialize_pem() })
    }
}

pub(crate) fn params(holder: Holder, names: &[&str]) -> Result<CertificateParams, IssueError> {
    let mut params =
        CertificateParams::new(names.iter().map(|n| n.to_string()).collect::<Vec<_>>())?;
    params.distinguished_name.push(DnType::CommonName, names.first().copied().unwrap_or_default());
    params.extended_key_usages = match holder {
        Holder::Node => {
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
        }
        Holder::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
    };
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // Tells two authorities with the same name apart, while one replaces the other.
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// P-256, because Envoy accepts no other curve in an upstream's certificate by default.
fn generate_key() -> Result<KeyPair, IssueError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn set_validity(params: &mut CertificateParams, valid: Duration) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now = date_time_ymd(1970, 1, 1) + now;
    (params.not_before, params.not_after) = (now - CLOCK_MARGIN, now + valid);
}
