//! The account of Baton at another system, and its SASL messages: PLAIN (RFC 4616) and SCRAM (RFC
//! 5802, 7677).

use base64::{Engine, prelude::BASE64_STANDARD};
use ring::{digest, hmac, pbkdf2};
use std::{fmt, num::NonZeroU32, ops::RangeInclusive, str::FromStr};
use subtle::ConstantTimeEq;

/// Fewer iterations make it easier to guess the password from the proof. More would keep this
/// process busy.
const ITERATIONS: RangeInclusive<u32> = 4_096..=1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl Mechanism {
    pub const ALL: [Self; 3] = [Self::Plain, Self::ScramSha256, Self::ScramSha512];
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

/// An account with its password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub mechanism: Mechanism,
    pub user: String,
    pub password: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.user)
    }
}

impl FromStr for Credentials {
    type Err = &'static str;
    /// Reads `MECHANISM:name:password`. Lines that start with `#` are comments.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let lines: Vec<&str> = text.lines().filter(|l| !l.trim_start().starts_with('#')).collect();
        let text = lines.join("\n");
        let fields: Vec<&str> = text.trim_end().splitn(3, ':').collect();
        let mechanism = |name: &str| {
            Mechanism::ALL.into_iter().find(|m| m.name().eq_ignore_ascii_case(name.trim()))
        };
        // The text is not part of the error, because it contains the password.
        match fields[..] {
            [name, user, password] if !user.is_empty() => mechanism(name).map(|mechanism| {
                Credentials { mechanism, user: user.into(), password: password.into() }
            }),
            _ => None,
        }
        .ok_or("expected MECHANISM:name:password with PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
    }
}

impl Credentials {
    /// Why the password may not be what the author of its file thinks. It is used as it is, because
    /// a password can contain any character.
    pub fn doubt(&self) -> Option<String> {
        let has_comment = self.password.split_whitespace().skip(1).any(|w| w.starts_with('#'));
        let why = if self.password.contains('\n') {
            "continues on the next line; a comment line starts with #"
        } else if has_comment {
            "looks as if it ended in a comment, which counts as part of it; put a comment on a \
             line of its own"
        } else {
            return None;
        };
        Some(format!("the password of {} {why}", self.user))
    }

    /// The only message of PLAIN.
    pub fn plain(&self) -> Vec<u8> {
        format!("\0{}\0{}", self.user, self.password).into_bytes()
    }
}

/// The messages of one SCRAM authentication.
pub struct Scram<'a> {
    credentials: &'a Credentials,
    nonce: String,
}

impl<'a> Scram<'a> {
    pub fn new(credentials: &'a Credentials) -> Result<Self, getrandom::Error> {
        let mut nonce = [0; 18];
        getrandom::fill(&mut nonce)?;
        Ok(Self { credentials, nonce: BASE64_STANDARD.encode(nonce) })
    }

    /// The first message without the header for channel binding.
    fn first_bare(&self) -> String {
        let user = self.credentials.user.replace('=', "=3D").replace(',', "=2C");
        format!("n={user},r={}", self.nonce)
    }

    /// The first message to the server.
    pub fn first(&self) -> Vec<u8> {
        format!("n,,{}", self.first_bare()).into_bytes()
    }

    /// The second message to the server, and the response that proves that the server knows the
    /// password. `None`: the first response is not valid.
    pub fn last(&self, response: &[u8]) -> Option<(Vec<u8>, ServerProof)> {
        let response = std::str::from_utf8(response).ok()?;
        let mut fields = response.split(',');
        let mut field = |name: &str| fields.next()?.strip_prefix(name);
        let (nonce, salt, iterations) = (field("r=")?, field("s=")?, field("i=")?);
        let iterations = iterations.parse().ok().filter(|i| ITERATIONS.contains(i))?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return None;
        }
        let salt = BASE64_STANDARD.decode(salt).ok()?;
        let (hash, hmac, pbkdf2) = match self.credentials.mechanism {
            Mechanism::ScramSha256 => {
                (&digest::SHA256, hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256)
            }
            _ => (&digest::SHA512, hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        };
        let mut salted = vec![0; hash.output_len()];
        let password = self.credentials.password.as_bytes();
        pbkdf2::derive(pbkdf2, NonZeroU32::new(iterations)?, &salt, password, &mut salted);
        let sign = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(hmac, key), text);
        let client_key = sign(&salted, b"Client Key");
        let stored_key = digest::digest(hash, client_key.as_ref());
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{response},{without_proof}", self.first_bare());
        let signature = sign(stored_key.as_ref(), signed.as_bytes());
        let proof = client_key.as_ref().iter().zip(signature.as_ref()).map(|(k, s)| k ^ s);
        let proof = BASE64_STANDARD.encode(proof.collect::<Vec<u8>>());
        let server_key = sign(&salted, b"Server Key");
        let expected = BASE64_STANDARD.encode(sign(server_key.as_ref(), signed.as_bytes()));
        Some((
            format!("{without_proof},p={proof}").into_bytes(),
            ServerProof(format!("v={expected}")),
        ))
    }
}

/// The last response of a server that knows the password.
pub struct ServerProof(String);

impl ServerProof {
    pub fn is(&self, response: &[u8]) -> bool {
        self.0.as_bytes().ct_eq(response).into()
    }
}

/// The last response of a server in tests, after `response` to the first message of a client. `None`:
/// the client does not know the password.
#[cfg(feature = "authority")]
pub fn scram_server_response(
    credentials: &Credentials,
    (first, response, last): (&[u8], &[u8], &[u8]),
) -> Option<Vec<u8>> {
    let nonce = std::str::from_utf8(first).ok()?.split_once(",r=")?.1.into();
    let (expected, proof) = Scram { credentials, nonce }.last(response)?;
    (expected == last).then(|| proof.0.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(mechanism: Mechanism) -> Credentials {
        Credentials { mechanism, user: "user".into(), password: "pencil".into() }
    }

    /// The example of RFC 7677, and the same messages with SHA-512.
    #[test]
    fn scram_follows_the_rfc() {
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let response = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        for (mechanism, proof, signature) in [
            (
                Mechanism::ScramSha256,
                "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
                "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
            ),
            (
                Mechanism::ScramSha512,
                "gMGXRcevScNtxZ6/8lQYpGtnsNAc3mGcmNomv+xnoOMw+3R2xNJdMNnzMlTN8PPC6wdp6dybEmDYXYTx\
                 wnYPJQ==",
                "ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2r\
                 R7N7Zw==",
            ),
        ] {
            let credentials = credentials(mechanism);
            let scram = Scram { credentials: &credentials, nonce: "rOprNGfwEbeRWgbNEkqO".into() };
            assert_eq!(scram.first(), b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
            let (last, server) = scram.last(response.as_bytes()).expect("a valid response");
            assert_eq!(String::from_utf8(last), Ok(format!("c=biws,r={nonce},p={proof}")));
            assert!(server.is(format!("v={signature}").as_bytes()));
            assert!(!server.is(b"v=") && !server.is(b"e=other-error"));
        }
    }

    #[test]
    fn responses_that_help_an_attacker_are_refused() {
        let credentials = credentials(Mechanism::ScramSha256);
        let scram = Scram::new(&credentials).expect("random bytes");
        let respond = |nonce: &str, iterations: u32| {
            scram.last(format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i={iterations}").as_bytes())
        };
        let nonce = format!("{}x", scram.nonce);
        assert!(respond(&nonce, 4_096).is_some());
        assert!(respond(&nonce, 1).is_none());
        assert!(respond(&nonce, u32::MAX).is_none());
        assert!(respond("x", 4_096).is_none());
        assert!(respond(&scram.nonce, 4_096).is_none());
    }

    #[test]
    fn credentials_are_one_line_and_never_printed() {
        let parsed: Credentials = "SCRAM-SHA-512:ann:a:b\n".parse().expect("valid");
        assert_eq!((parsed.mechanism, &*parsed.password), (Mechanism::ScramSha512, "a:b"));
        assert!(!format!("{parsed:?}").contains("a:b"));
        for text in ["secret", "MD5:ann:secret", "PLAIN::secret"] {
            let error = text.parse::<Credentials>().expect_err(text);
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn only_a_line_of_its_own_is_a_comment() {
        for (text, password, is_doubtful) in [
            ("# of May\nPLAIN:ann:pencil\n\n  # replaced\n", "pencil", false),
            ("PLAIN:ann:#pen#cil two", "#pen#cil two", false),
            ("PLAIN:ann:pencil # of May\n", "pencil # of May", true),
            ("PLAIN:ann:pencil\nof May\n", "pencil\nof May", true),
        ] {
            let parsed: Credentials = text.parse().expect(text);
            assert_eq!((&*parsed.password, parsed.doubt().is_some()), (password, is_doubtful));
            assert!(!parsed.doubt().unwrap_or_default().contains("pencil"));
        }
    }
}
