//! Masks credentials in the error texts that workers send.
//!
//! The HTTP API and the Kafka gateway call [`mask`] before a text becomes part of a command, so no
//! other node, log or disk receives the original. Patterns cannot find every secret.

use regex::{Captures, Regex};
use std::borrow::Cow;

/// Names whose value is a secret. They also match the end of a name, as in `DB_PASSWORD`.
const PASSWORD: &str =
    r"(?i-u:password|passwd|pwd|passphrase|(?:api|access|account|secret)[_-]?key)";
/// Such names that also occur in prose, as in "invalid token: expired".
const TOKEN: &str = r"(?i-u:token|secret|signature)";
/// A value in quotes or braces. The text may have been cut before its end.
const QUOTED: &str = r#"b?(?:"(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?)|\{[^}]*\}?"#;
/// The quote after a name in JSON, which may itself be inside a string.
const QUOTE: &str = r#"\\*["']"#;

thread_local! {
    /// A regex keeps caches. Shared between threads, they would let one simulation affect another.
    static PATTERNS: Vec<Regex> = compile_patterns();
}

/// Each pattern captures the secret in its only group. They apply in this order.
fn compile_patterns() -> Vec<Regex> {
    let patterns = [
        // A password in a URL.
        r"://[^\s/:]*:([^\s/]+)@".into(),
        // The same with an unescaped slash, which a port and a path must not be taken for.
        r"://[^\s/:@\[]*:(\d*[^\s/\d][^\s/@]*/[^\s@]*)@".into(),
        // The same in a text that a library has cut short before the `@`.
        r"://[^\s/:@\[]*:([^\s/@]*[A-Za-z][^\s/@]*)$".into(),
        // Go's MySQL driver has no scheme.
        r":(\S+)@(?:tcp|unix)\(".into(),
        format!(r"(?i-u:authorization)(?:{QUOTE}\s*[:=,]|\s*[:=])\s*({QUOTED}|\S+(?: +\S+)?)"),
        format!(r"{PASSWORD}(?:{QUOTE})?\s*(?:=>?|:)\s*({QUOTED}|\S+)"),
        format!(r"{TOKEN}(?:\s*=|{QUOTE}\s*(?:=>?|:))\s*({QUOTED}|\S+)"),
        format!(r"{TOKEN}:\s*({QUOTED})"),
        r"(?i-u:bearer|-token:) +([A-Za-z0-9._~+/=-]{16,})".into(),
        r"baton_([0-9a-f]{64})".into(),
    ];
    patterns.iter().map(|pattern: &String| Regex::new(pattern).expect("a valid pattern")).collect()
}

/// Replaces credentials with `***`. The text never grows, so it stays within a request's limits.
pub fn mask(mut text: String) -> String {
    if text.is_empty() {
        return text;
    }
    PATTERNS.with(|patterns| {
        for pattern in patterns {
            if let Cow::Owned(masked) = pattern.replace_all(&text, hide_secret) {
                text = masked;
            }
        }
    });
    text
}

fn hide_secret(found: &Captures) -> String {
    let (all, secret) = (found.get_match(), found.get(1).expect("the pattern has a group"));
    let mut text = all.as_str().to_owned();
    let range = secret.start() - all.start()..secret.end() - all.start();
    text.replace_range(range, &"***"[..secret.len().min(3)]);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_forms_are_masked() {
        for (text, masked) in [
            ("no postgresql://ann:s3cret@db/shop now", "no postgresql://ann:***@db/shop now"),
            ("redis://:s3cret@a:6379 amqp://b:1234@c", "redis://:***@a:6379 amqp://b:***@c"),
            ("mysql://ann@eu:p@ss:wörd@db/x", "mysql://ann@eu:***@db/x"),
            ("s3://key:ab/cd+ef@bucket", "s3://key:***@bucket"),
            ("cut: postgres://ann:s3cr", "cut: postgres://ann:***"),
            ("dial ann:s3cret@tcp(db:3306)/shop", "dial ann:***@tcp(db:3306)/shop"),
            ("host=db password=s3;cret user=ann", "host=db password=*** user=ann"),
            ("PGPASSWORD = 'two \\' words' psql", "PGPASSWORD = *** psql"),
            ("Uid=ann;Pwd={a b};Port=1", "Uid=ann;Pwd=***;Port=1"),
            ("{User:ann Password:s3cret Port:1}", "{User:ann Password:*** Port:1}"),
            ("GET /a?access_token=s3cret failed", "GET /a?access_token=*** failed"),
            (r#"{"token": "a b", "n": 1}"#, r#"{"token": ***, "n": 1}"#),
            (r#"{\"client_secret\":\"s3cret\"} x"#, r#"{\"client_secret\":*** x"#),
            ("{ token: 's3cret' }", "{ token: *** }"),
            ("X-Api-Key: s3cret, sent", "X-Api-Key: *** sent"),
            ("Authorization: Basic YTpi was sent", "Authorization: *** was sent"),
            ("{'authorization': 'Bearer a.b'}", "{'authorization': ***}"),
            ("[(b'Authorization', b'Basic YTpi')]", "[(b'Authorization', ***)]"),
            ("map[Authorization:[Bearer a.b] X:1]", "map[Authorization:*** X:1]"),
            ("sent Bearer 0123456789abcdef.g", "sent Bearer ***"),
            ("password=\"cut in the mid", "password=***"),
            ("token=a pwd=ab", "token=* pwd=**"),
            (&format!("used baton_{}", "a1".repeat(32)), "used baton_***"),
        ] {
            assert_eq!(mask(text.into()), masked);
        }
    }

    #[test]
    fn other_errors_stay_readable() {
        for text in [
            "cannot connect to postgresql://ann@db:5432/shop",
            "GET http://api:8080/users/ann@example.com failed",
            "no route to (http://[fe80::a]:8080)",
            "timeout at 'http://api:8080'",
            "password authentication failed for user \"ann\"",
            "invalid token: expired",
            "fencing token 17 is stale",
            "Bearer authentication is required",
        ] {
            assert_eq!(mask(text.into()), text);
        }
    }
}
