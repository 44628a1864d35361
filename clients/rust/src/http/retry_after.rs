//! The header `Retry-After` (RFC 9110, section 10.2.3): seconds or a date.

use httpdate::parse_http_date;
use hyper::{
    HeaderMap,
    header::{DATE, HeaderName, RETRY_AFTER},
};
use std::time::Duration;

/// The pause that a response asks for. A date counts from the time in the same response, because
/// the clock of this machine can be wrong.
pub(super) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: HeaderName| headers.get(name)?.to_str().ok().map(str::trim);
    let value = text(RETRY_AFTER)?;
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let until = parse_http_date(value).ok()?;
    let now = parse_http_date(text(DATE)?).ok()?;
    Some(until.duration_since(now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_count_from_the_date_of_the_response() {
        let asked = |date: &str, value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(DATE, date.parse().expect("a header"));
            headers.insert(RETRY_AFTER, value.parse().expect("a header"));
            retry_after(&headers).map(|d| d.as_secs())
        };
        let (now, later) = ("Sun, 06 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:50:07 GMT");
        assert_eq!(asked(now, "120"), Some(120));
        assert_eq!(asked(now, later), Some(30));
        assert_eq!(asked(later, now), Some(0));
        for wrong in ["", "soon", "-1", "Sun, 06 Nov 0000 08:49:37 GMT", "06 Nov 1994"] {
            assert_eq!(asked(now, wrong), None, "{wrong:?}");
        }
    }
}
