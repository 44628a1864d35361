//! Values of settings, which can have units, and stray quotes and spaces from environment files.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

/// A text without the blanks and the pairs of quotes around it.
pub fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let inner = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).map_or(text, unquoted)
}

/// The elements of a comma-separated list.
fn elements(text: &str) -> impl Iterator<Item = &str> {
    unquoted(text).split(',').map(unquoted).filter(|element| !element.is_empty())
}

/// A list as an option expects it.
pub fn list(text: &str) -> String {
    Vec::from_iter(elements(text)).join(",")
}

/// The path of a file. A file that really has quotes in its name keeps them.
pub fn file(text: &str) -> String {
    if Path::new(text).exists() { text.into() } else { unquoted(text).into() }
}

/// `true` or `false` for a switch. None for any other word.
pub fn switch(text: &str) -> Option<bool> {
    match unquoted(text).to_lowercase().as_str() {
        "true" | "yes" | "on" | "1" | "y" | "t" => Some(true),
        "false" | "no" | "off" | "0" | "n" | "f" => Some(false),
        _ => None,
    }
}

/// The directory with the data of a node, which contains `mark`.
///
/// A path with quotes is never corrected in silence: a node that has its data there goes on there.
/// The second value is the warning for this case.
pub fn data_directory(path: &Path, mark: &str) -> Result<(PathBuf, Option<String>), String> {
    let text = path.to_string_lossy();
    let why = if text != unquoted(&text) {
        "is surrounded by quotes or spaces, which a Docker environment file preserves"
    } else if text == "~" || text.starts_with("~/") {
        "begins with ~, which only a shell expands"
    } else if text.contains("${") || text.contains("$(") || text.starts_with('$') {
        "contains a variable name, which only a shell expands"
    } else {
        return Ok((path.into(), None));
    };
    let text = format!("--data {text:?} {why}");
    if path.join(mark).exists() {
        let remedy = "To correct it, stop the node, move this directory to the intended path, and \
                      start the node with that path";
        return Ok((path.into(), Some(format!("{text}. This node's data is there. {remedy}"))));
    }
    Err(format!("{text}, and contains no data: write the path without that"))
}

/// Accepts `host:port` with a port from 1 to 65535, also as a URL.
pub fn address(text: &str) -> Result<String, String> {
    let text = unquoted(text);
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let rest = rest.trim_end_matches(['/', '.', ',', ';', ' ']);
    let expected = "expected host:port, for example 127.0.0.1:7600";
    match rest.rsplit_once(':') {
        Some(("", _)) => Err(format!("{expected}; 0.0.0.0 stands for all addresses")),
        // Otherwise a list with another separator would pass as a single address.
        Some((host, _)) if host.contains(':') && host.contains([';', ' ', '\t', '\n']) => {
            Err(format!("{expected}; separate several addresses with commas"))
        }
        Some((host, port)) if port.trim().parse::<u16>().is_ok_and(|p| p > 0) => {
            Ok(format!("{}:{}", host.trim_end(), port.trim()))
        }
        Some((_, port)) if port.chars().all(|c| c.is_ascii_digit()) && !port.is_empty() => {
            Err(format!("{expected}; a port is a number from 1 to 65535"))
        }
        Some((_, rest)) if rest.starts_with(|c: char| c.is_ascii_digit()) => {
            Err(format!("{expected}; nothing can follow the port"))
        }
        _ => Err(format!("{expected}; the port is missing")),
    }
}

/// Why nobody can connect to an address that [`address`] accepts.
pub fn doubt(address: &str) -> Option<String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.:[]%".contains(c);
    match host.chars().find(|c| !is_valid(*c)) {
        Some('*') => Some(format!("{address}: write 0.0.0.0 for all addresses, not *")),
        Some(c) => Some(format!("{address}: a host name cannot contain {c:?}")),
        None => None,
    }
}

/// Node addresses by id.
pub type Peers = BTreeMap<u64, String>;

/// Parses `1=host:port,2=host:port` into addresses by node id.
pub fn peers(text: &str) -> Result<Peers, String> {
    let mut peers = Peers::new();
    for entry in elements(text) {
        let Some((id, peer)) = entry.split_once('=') else {
            return Err(format!("{entry:?} is not of the form id=host:port"));
        };
        let id: u64 = match unquoted(id).parse() {
            Ok(n) if n > 0 => n,
            _ => return Err(format!("{id:?} is not a node id; node ids are numbers from 1")),
        };
        let peer = address(peer).map_err(|e| format!("{entry}: {e}"))?;
        if peers.values().any(|a| *a == peer) {
            return Err(format!("address {peer} is listed twice"));
        }
        if peers.insert(id, peer).is_some() {
            return Err(format!("node {id} is listed twice"));
        }
    }
    if peers.is_empty() {
        return Err("list at least one id=host:port".into());
    }
    Ok(peers)
}

/// The unit in the name of an option.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Unit {
    None,
    Milliseconds,
    Mebibytes,
}

impl Unit {
    /// Units that people write, and how many of this unit they are.
    fn factors(self) -> &'static [(&'static str, u64)] {
        match self {
            Unit::None => &[("k", 1_000)],
            Unit::Milliseconds => {
                &[("ms", 1), ("s", 1_000), ("sec", 1_000), ("m", 60_000), ("min", 60_000)]
            }
            Unit::Mebibytes => {
                &[("m", 1), ("mb", 1), ("mib", 1), ("g", 1_024), ("gb", 1_024), ("gib", 1_024)]
            }
        }
    }
}

/// A parser of whole numbers in a range, with or without a unit.
pub fn number(
    unit: Unit,
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<u64, String> + Clone + Send + Sync {
    move |text| {
        let text = unquoted(text).to_lowercase();
        let digits = text.trim_end_matches(|c: char| c.is_alphabetic());
        let given = text[digits.len()..].trim();
        let digits = digits.trim().replace(['_', '\''], "");
        let value: u64 =
            digits.parse().map_err(|_| "expected a whole number without separators")?;
        let factors = unit.factors();
        let factor = match factors.iter().find(|(name, _)| *name == given) {
            _ if given.is_empty() => 1,
            Some((_, factor)) => *factor,
            None => {
                let known: Vec<&str> = factors.iter().map(|(name, _)| *name).collect();
                let known = known.join(", ");
                return Err(format!("{given} is not a unit of this option; use {known}, or none"));
            }
        };
        let value = value.checked_mul(factor).ok_or("the number is too large")?;
        let (first, last) = (range.start(), range.end());
        match range.contains(&value) {
            true => Ok(value),
            false if *last == u64::MAX => Err(format!("{value} is less than {first}")),
            false => Err(format!("{value} is not in {first} to {last}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_understood_as_people_write_them() {
        for text in [
            "node1:7600",
            " node1:7600 ",
            "\"node1:7600\"",
            "http://node1:7600",
            "https://node1:7600/",
            "node1:7600.",
            "node1:7600\r",
        ] {
            assert_eq!(address(text).as_deref(), Ok("node1:7600"), "{text:?}");
        }
        assert_eq!(address("[::1]:7600").as_deref(), Ok("[::1]:7600"));
        for (bad, word) in [
            ("node1", "the port is missing"),
            (":7600", "0.0.0.0"),
            ("node1:0", "1 to 65535"),
            ("node1:76000", "1 to 65535"),
            ("http://node1", "the port is missing"),
            ("node1:7600/v1", "nothing can follow"),
        ] {
            assert!(address(bad).unwrap_err().contains(word), "{bad}: {:?}", address(bad));
        }
        assert_eq!(doubt("node-1.example_2.com:7600"), None);
        assert_eq!(doubt("[fe80::1%eth0]:7600"), None);
        assert!(doubt("*:7600").unwrap().contains("0.0.0.0"));
        assert!(doubt("a b:7600").unwrap().contains("' '"));
    }

    #[test]
    fn lists_of_nodes_are_understood_as_people_write_them() {
        let expected = Peers::from([(1, "a:1".into()), (2, "b:2".into())]);
        for text in
            ["1=a:1,2=b:2", "1 = a:1, 2 = b:2,", "'1=a:1,\n2=b:2'\n", "1=http://a:1,2=http://b:2/"]
        {
            assert_eq!(peers(text).as_ref(), Ok(&expected), "{text:?}");
        }
        for bad in ["", "1", "0=a:1", "1=a", "1=a:0", "1=a:1,1=b:2", "1=a:1,2=a:1", "x=a:1"] {
            assert!(peers(bad).is_err(), "{bad}");
        }
        for bad in ["1=a:1;2=b:2", "1=a:1 2=b:2", "1=a:1\n2=b:2", "1=http://a:1;2=http://b:2"] {
            assert!(peers(bad).unwrap_err().contains("with commas"), "{bad}");
        }
        assert_eq!(list(" a:1 , 'b:2', "), "a:1,b:2");
        assert_eq!(list("[::1]:9092"), "[::1]:9092");
    }

    #[test]
    fn numbers_have_the_unit_of_the_option_or_name_theirs() {
        let ms = number(Unit::Milliseconds, 0..=300_000);
        for text in ["3000", "3000ms", "3 s", "3s", "3_000", "3000 ", "'3000'"] {
            assert_eq!(ms(text), Ok(3_000), "{text:?}");
        }
        let mib = number(Unit::Mebibytes, 1..=1_024);
        assert_eq!(
            [mib("64"), mib("64MiB"), mib("64M"), mib("1g")],
            [Ok(64), Ok(64), Ok(64), Ok(1_024)]
        );
        for (bad, word) in
            [("64kb", "not a unit"), ("2g", "1 to 1024"), ("1,5", "whole number"), ("", "whole")]
        {
            assert!(mib(bad).unwrap_err().contains(word), "{bad}: {:?}", mib(bad));
        }
        assert!(number(Unit::None, 1..=u64::MAX)("0").unwrap_err().contains("less than 1"));
    }

    #[test]
    fn a_quoted_data_directory_is_used_only_if_the_data_is_there() {
        let dir = std::env::temp_dir().join(format!("baton-quoted-{}", std::process::id()));
        let quoted = dir.join("\"").join("x\"");
        let plain = dir.join("plain");
        assert_eq!(data_directory(&plain, "node.json"), Ok((plain.clone(), None)));
        for bad in
            ["\"/var/lib/baton\"", "'d'", "/var/lib/baton\r", "~/baton", "${DATA}", "$DATA/x"]
        {
            let refused = data_directory(Path::new(bad), "node.json").unwrap_err();
            assert!(refused.contains("--data") && refused.contains("no data"), "{refused}");
        }
        // A relative path begins with its quote only in the current directory.
        let blank = dir.join("data ");
        std::fs::create_dir_all(&blank).unwrap();
        assert!(data_directory(&blank, "node.json").is_err());
        std::fs::write(blank.join("node.json"), "{}").unwrap();
        let (path, warning) = data_directory(&blank, "node.json").unwrap();
        assert_eq!(path, blank);
        assert!(warning.unwrap().contains("This node's data is there"));
        assert_eq!(data_directory(&quoted, "node.json"), Ok((quoted.clone(), None)));
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
