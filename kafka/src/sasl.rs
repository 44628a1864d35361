//! Follows the authentication of a client at the upstream. Baton stores no password.

use crate::{
    codec::{
        Message,
        messages::{
            SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
            SaslHandshakeResponse,
        },
    },
    error_codes::NONE,
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use baton_security::Credentials;

/// How far a client has authenticated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authentication {
    mechanism: String,
    /// The name that the client has given.
    claimed: Option<String>,
    pub is_complete: bool,
    /// After SaslHandshake 0 the messages have no headers, until the upstream has accepted the
    /// client.
    pub sends_tokens: bool,
    /// The name that the upstream has accepted.
    pub principal: Option<String>,
    /// The account that belongs to the certificate of the client.
    account: Option<Credentials>,
    /// Baton has used the account.
    has_logged_in: bool,
}

impl Authentication {
    /// Baton logs a client in that has an account for its certificate. So the client is authenticated
    /// from the start.
    pub fn with_account(account: Option<Credentials>) -> Self {
        let principal = account.as_ref().map(|a| a.user.clone());
        Self { is_complete: account.is_some(), principal, account, ..Default::default() }
    }

    /// Whether only the client can authenticate a new connection to the upstream.
    pub fn needs_client(&self) -> bool {
        self.is_complete && self.account.is_none()
    }

    /// The account for a connection to the upstream that is opened now.
    pub fn take_account(&mut self) -> Option<Credentials> {
        self.has_logged_in = true;
        self.account.clone()
    }

    pub fn handshake(&mut self, body: &[u8], version: i16) {
        // As in Kafka, a password counts more than a certificate.
        if self.account.is_some() && !self.has_logged_in {
            *self = Self::default();
        }
        if let Ok(request) = SaslHandshakeRequest::decode(body, version) {
            self.mechanism = request.mechanism;
            self.claimed = None;
        }
    }

    pub fn handshake_response(&mut self, body: &[u8], version: i16) {
        let response = SaslHandshakeResponse::decode(body, version);
        self.sends_tokens = version == 0 && response.is_ok_and(|r| r.error_code == NONE);
    }

    pub fn request(&mut self, body: &[u8], version: i16) {
        if let Ok(request) = SaslAuthenticateRequest::decode(body, version) {
            self.token(&request.auth_bytes);
        }
    }

    /// A message of the client.
    pub fn token(&mut self, token: &[u8]) {
        if let Some(name) = user_name(&self.mechanism, token) {
            self.claimed = Some(name);
        }
    }

    pub fn response(&mut self, body: &[u8], version: i16) {
        let Ok(response) = SaslAuthenticateResponse::decode(body, version) else { return };
        if response.error_code == NONE {
            self.token_response(&response.auth_bytes);
        }
    }

    /// A message of the upstream that is not an error.
    pub fn token_response(&mut self, token: &[u8]) {
        // SCRAM has a second round, which ends with the signature of the server. After a refused
        // OAUTHBEARER token the response contains the error.
        if token.is_empty() || token.starts_with(b"v=") {
            (self.is_complete, self.sends_tokens) = (true, false);
            self.principal = self.claimed.clone();
        }
    }
}

/// The user in the first message of PLAIN, SCRAM or OAUTHBEARER.
fn user_name(mechanism: &str, message: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(message).ok()?;
    match mechanism {
        "PLAIN" => text.split('\0').nth(1).map(Into::into),
        "OAUTHBEARER" => {
            let mut fields = text.split('\x01');
            subject(fields.find_map(|field| field.strip_prefix("auth=Bearer "))?)
        }
        _ => {
            let first = text.strip_prefix("n,").and_then(|t| t.split_once(','))?.1;
            let name = first.strip_prefix("n=")?.split(',').next()?;
            mechanism.starts_with("SCRAM-").then(|| name.replace("=2C", ",").replace("=3D", "="))
        }
    }
}

/// The claim `sub` of a JSON web token. The upstream checks the token.
fn subject(token: &str) -> Option<String> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    claims.get("sub")?.as_str().map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(message: impl Message) -> Vec<u8> {
        let mut out = Vec::new();
        message.encode(1, &mut out);
        out
    }
    fn send(a: &mut Authentication, request: &str, error_code: i16, response: &str) {
        a.request(&encode(SaslAuthenticateRequest { auth_bytes: request.into() }), 1);
        let auth_bytes = response.into();
        let response = SaslAuthenticateResponse { error_code, auth_bytes, ..Default::default() };
        a.response(&encode(response), 1);
    }

    #[test]
    fn the_principal_is_the_user_that_the_upstream_has_accepted() {
        let mut a = Authentication::default();
        a.handshake(&encode(SaslHandshakeRequest { mechanism: "PLAIN".into() }), 1);
        send(&mut a, "\0ann\0secret", 58, "");
        assert!(!a.is_complete);
        send(&mut a, "\0ann\0right", 0, "");
        assert_eq!((a.is_complete, a.principal.as_deref()), (true, Some("ann")));
    }

    #[test]
    fn a_client_with_an_account_can_still_authenticate_itself() {
        let account = || Some("PLAIN:shop:secret".parse().expect("valid"));
        let handshake = encode(SaslHandshakeRequest { mechanism: "PLAIN".into() });
        let mut a = Authentication::with_account(account());
        assert_eq!((a.is_complete, a.principal.as_deref()), (true, Some("shop")));
        a.handshake(&handshake, 1);
        assert_eq!((a.is_complete, a.take_account()), (false, None));
        send(&mut a, "\0ann\0right", 0, "");
        assert_eq!((a.needs_client(), a.principal.as_deref()), (true, Some("ann")));

        // Once Baton has logged in, this is a second authentication, which the upstream refuses for
        // another user.
        let mut a = Authentication::with_account(account());
        assert!(a.take_account().is_some());
        a.handshake(&handshake, 1);
        assert_eq!((a.is_complete, a.principal.as_deref()), (true, Some("shop")));
    }

    #[test]
    fn scram_is_complete_after_its_second_round() {
        let mut a = Authentication::default();
        a.handshake(&encode(SaslHandshakeRequest { mechanism: "SCRAM-SHA-256".into() }), 1);
        send(&mut a, "n,,n=a=2Cb,r=x", 0, "r=xy,s=z,i=4096");
        assert!(!a.is_complete);
        send(&mut a, "c=biws,r=xy,p=q", 0, "v=w");
        assert_eq!((a.is_complete, a.principal.as_deref()), (true, Some("a,b")));
    }

    #[test]
    fn the_principal_of_a_token_is_its_subject() {
        let mut a = Authentication::default();
        a.handshake(&encode(SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() }), 1);
        let token = format!("e30.{}.x", BASE64_URL_SAFE_NO_PAD.encode(r#"{"sub":"ann","iat":1}"#));
        send(&mut a, &format!("n,,\x01auth=Bearer {token}\x01\x01"), 0, "{\"status\":\"invalid\"}");
        assert!(!a.is_complete);
        send(&mut a, &format!("n,,\x01auth=Bearer {token}\x01\x01"), 0, "");
        assert_eq!((a.is_complete, a.principal.as_deref()), (true, Some("ann")));
        assert_eq!(user_name("OAUTHBEARER", b"n,,\x01auth=Bearer opaque\x01\x01"), None);
    }
}
