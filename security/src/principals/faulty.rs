//! Revokes credentials although their file has a faulty line.

use super::{Credential, Principal, Principals, parse_line};
use crate::text::content_lines;

/// Returns `previous` without the credentials that were deleted from `text`. None if there are
/// none. A file without any line deletes nothing, because a full disk leaves such a file.
pub(super) fn drop_deleted(text: &str, previous: &Principals) -> Option<Principals> {
    content_lines(text).next()?;
    let (mut valid, mut faulty) = (Vec::new(), Vec::new());
    for (_, line) in content_lines(text) {
        match parse_line(line) {
            Ok(parsed) => valid.push(parsed),
            Err(_) => faulty.push(line),
        }
    }
    let (kept, dropped): (Principals, Principals) = previous.iter().cloned().partition(|(p, c)| {
        valid.iter().any(|(other_p, other_c)| is_same_credential((p, c), (other_p, other_c)))
            || faulty.iter().any(|line| may_be_line_of(line, p, c))
    });
    for (principal, _) in &dropped {
        let principal = principal.name.as_str();
        tracing::warn!(principal, "revoked a credential that the faulty principals file lacks");
    }
    (!dropped.is_empty()).then_some(kept)
}

fn is_same_credential(a: (&Principal, &Credential), b: (&Principal, &Credential)) -> bool {
    match (a.1, b.1) {
        (Credential::Token { hash, .. }, Credential::Token { hash: other, .. }) => hash == other,
        (Credential::Certificate, Credential::Certificate)
        | (Credential::Kafka, Credential::Kafka) => a.0.name == b.0.name,
        _ => false,
    }
}

/// Whether a faulty line has the principal's name or the token's hash. The second and third words
/// are no names: a principal may be called `admin`, `*`, or like a prefix.
fn may_be_line_of(line: &str, principal: &Principal, credential: &Credential) -> bool {
    let mut words = line.split_whitespace().enumerate();
    words.any(|(column, word)| word == principal.name && !matches!(column, 1 | 2))
        || matches!(credential, Credential::Token { hash, .. } if line.contains(&hex::encode(hash)))
}
