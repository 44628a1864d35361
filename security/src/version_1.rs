//! Client certificates of X.509 version 1.
//!
//! `openssl x509 -req` creates them when it is given no extensions, as in most recipes for Kafka.
//! Java accepts them and rustls does not, so they are verified here. A certificate of the CA file
//! must have signed them directly.

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::sync::Arc;
use x509_parser::{
    oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA},
    prelude::{FromDer, X509Certificate, X509Version},
};

fn parse<'a>(certificate: &'a CertificateDer) -> Option<X509Certificate<'a>> {
    let (rest, parsed) = X509Certificate::from_der(certificate).ok()?;
    let is_version_1 = parsed.version() == X509Version::V1 && parsed.extensions().is_empty();
    (rest.is_empty() && is_version_1).then_some(parsed)
}

/// The public key of a certificate, if it has version 1.
pub fn public_key(certificate: &CertificateDer) -> Option<SubjectPublicKeyInfoDer<'static>> {
    Some(parse(certificate)?.public_key().raw.to_vec().into())
}

/// Verifies certificates of version 1, and leaves all others to rustls.
#[derive(Debug)]
pub struct Verifier {
    pub others: Arc<dyn ClientCertVerifier>,
    pub authorities: Vec<CertificateDer<'static>>,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn verify(&self, certificate: &X509Certificate, now: UnixTime) -> Result<(), CertificateError> {
        let algorithm = &certificate.signature_algorithm.algorithm;
        if [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(algorithm) {
            return Err(CertificateError::BadSignature);
        }
        let has_signed = |authority: X509Certificate| {
            // Name constraints would have to be checked against the subject.
            matches!(authority.name_constraints(), Ok(None))
                && authority.subject().as_raw() == certificate.issuer().as_raw()
                && certificate.verify_signature(Some(authority.public_key())).is_ok()
        };
        let authorities = self.authorities.iter().filter_map(|a| X509Certificate::from_der(a).ok());
        let (now, validity) = (now.as_secs().cast_signed(), certificate.validity());
        if !authorities.map(|(_, authority)| authority).any(has_signed) {
            Err(CertificateError::UnknownIssuer)
        } else if now < validity.not_before.timestamp() {
            Err(CertificateError::NotValidYet)
        } else if now > validity.not_after.timestamp() {
            Err(CertificateError::Expired)
        } else {
            Ok(())
        }
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.others.client_auth_mandatory()
    }
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.others.root_hint_subjects()
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.others.supported_verify_schemes()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Some(parsed) = parse(certificate) else {
            return self.others.verify_client_cert(certificate, intermediates, now);
        };
        self.verify(&parsed, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = public_key(certificate) else {
            return self.others.verify_tls12_signature(message, certificate, signed);
        };
        let key = webpki::RawPublicKeyEntity::try_from(&key)
            .map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2 a scheme does not name the curve, so it can stand for several algorithms.
        let mut mapping = self.algorithms.mapping.iter();
        let (_, algorithms) = mapping
            .find(|(scheme, _)| *scheme == signed.scheme)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        match algorithms
            .iter()
            .any(|a| key.verify_signature(*a, message, signed.signature()).is_ok())
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match public_key(certificate) {
            Some(key) => {
                verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
            }
            None => self.others.verify_tls13_signature(message, certificate, signed),
        }
    }
}
