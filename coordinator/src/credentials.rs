//! Masks credentials in the error texts that workers send, and in the values of keys.
//!
//! The HTTP API and the Kafka gateway call [`mask`] before an error text becomes part of a command,
//! so no other node, log or disk receives the original. A value is stored whole, and masked for
//! callers who may not join its group. Patterns cannot find every secret.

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
    /// The masks that [`PATTERNS`] miss, because they recognize these secrets by their characters.
    static BARE_MASK: Regex =
        Regex::new(&format!(r"(?:(?i-u:bearer +|baton_)|{TOKEN}:\s*)\*{{3}}|://[^\s/:@\[]*:\*{{3}}$"))
            .expect("a valid pattern");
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

/// Whether `text` is what [`mask`] makes of `original`, and differs from it.
pub fn is_mask_of(text: &str, original: &str) -> bool {
    text != original && text.contains('*') && mask(original.into()) == text
}

/// Whether the text has a credential that consists only of asterisks.
pub fn has_masked_secret(text: &str) -> bool {
    let finds_mask =
        |pattern: &Regex| pattern.captures_iter(text).any(|found| is_masked_secret(&found[1]));
    text.contains('*')
        && (PATTERNS.with(|patterns| patterns.iter().any(finds_mask))
            || BARE_MASK.with(|pattern| pattern.is_match(text)))
}

/// A mask replaces the quotes around a secret too. A pattern then captures the following text along
/// with it, as in `Pwd=***;Port=1`.
fn is_masked_secret(secret: &str) -> bool {
    let secret = secret.trim_start_matches(['"', '\'', '{']);
    let rest = secret.trim_start_matches('*');
    let is_delimiter = |c: char| c.is_whitespace() || r#",;&)]}"'\"#.contains(c);
    secret.starts_with('*') && rest.is_empty()
        || secret.starts_with("***") && rest.starts_with(is_delimiter)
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
            assert!(is_mask_of(masked, text) && has_masked_secret(masked), "{masked}");
            assert!(!has_masked_secret(text), "{text}");
        }
    }

    #[test]
    fn only_a_credential_without_other_characters_is_a_mask() {
        for text in ["rtsp://ann:********@door/live", r#"{"password": "***"}"#, "pwd='****' a=b"] {
            assert!(has_masked_secret(text), "{text}");
        }
        for text in ["rtsp://ann:*s3cret*@door", "password=***x", "tcp://host:*", "*/5 * * * *"] {
            assert!(!has_masked_secret(text), "{text}");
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
