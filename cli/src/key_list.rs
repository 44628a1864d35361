//! Reads names of keys, one in each line. A name is never changed: it is taken or refused.

use baton_api_types::KEYS_MAX;
use std::collections::BTreeSet;

const NAME_MAX: usize = 249;

#[derive(Debug, Default, PartialEq)]
pub struct KeyList {
    pub names: BTreeSet<String>,
    /// The lines whose names begin or end with a space, which is rarely intended.
    pub padded_lines: Vec<usize>,
}

/// Skips blank lines and duplicates. The error names the first invalid line.
pub fn parse(bytes: &[u8]) -> Result<KeyList, String> {
    let text = baton_client::decode_text(bytes);
    let is_utf8 = str::from_utf8(bytes).is_ok();
    // Appended single-byte text would be read as other characters, and its keys would be removed.
    let is_utf16 = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    if is_utf16 && (bytes.len() % 2 == 1 || bytes.ends_with(b"\n") && !text.ends_with('\n')) {
        let line = text.lines().count();
        return Err(format!(
            "line {line}: the UTF-16 text is truncated or ends in another encoding"
        ));
    }
    let mut list = KeyList::default();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        if let Some(problem) = problem(line, is_utf8) {
            return Err(format!("line {number}: {problem}"));
        }
        if list.names.insert(line.into()) && line.trim() != line {
            list.padded_lines.push(number);
        }
        if list.names.len() > KEYS_MAX {
            return Err(format!("line {number}: a group can have at most {KEYS_MAX} keys"));
        }
    }
    Ok(list)
}

fn problem(name: &str, is_utf8: bool) -> Option<String> {
    if !is_utf8 && name.contains(char::REPLACEMENT_CHARACTER) {
        Some("the text is neither UTF-8 nor UTF-16; save it as UTF-8".into())
    } else if name.len() > NAME_MAX {
        Some(format!("the name has {} bytes, and at most {NAME_MAX} are allowed", name.len()))
    } else if name.contains(char::is_control) {
        Some(format!("{name:?} contains a control character"))
    } else if name.starts_with('\u{feff}') {
        Some("the name begins with a byte order mark, as in concatenated files".into())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn every_editor_gives_the_same_names() {
        let unix = "acme\n\n#1 café/🦀\n  \nacme\n b \n";
        let windows = unix.replace('\n', "\r\n");
        for bytes in [
            unix.into(),
            unix.trim_end_matches('\n').into(),
            format!("\u{feff}{windows}").into_bytes(),
            utf16(&windows, u16::to_le_bytes),
            utf16(&windows, u16::to_be_bytes),
        ] {
            let names = ["acme", "#1 café/🦀", " b "].map(String::from).into();
            assert_eq!(parse(&bytes), Ok(KeyList { names, padded_lines: vec![6] }));
        }
    }

    #[test]
    fn what_cannot_be_taken_exactly_is_refused_with_its_line() {
        let start = utf16("a\nb", u16::to_le_bytes);
        for bytes in [
            b"a\ncaf\xe9\n".to_vec(),
            b"a\nb\tc\n".to_vec(),
            "a\n\u{feff}b".into(),
            format!("a\n{}", "é".repeat(125)).into_bytes(),
            [&start[..], &[0x00, 0xd8]].concat(),
            [&start[..], &[0x61]].concat(),
            [&utf16("a\r\n", u16::to_le_bytes)[..], b"cato\r\n"].concat(),
            [&utf16("a\r\n", u16::to_be_bytes)[..], b"cato\r\n"].concat(),
        ] {
            assert!(parse(&bytes).unwrap_err().starts_with("line 2: "), "{bytes:?}");
        }
        let too_many: String = (0..=KEYS_MAX).map(|n| format!("{n}\n")).collect();
        assert!(parse(too_many.as_bytes()).unwrap_err().starts_with("line 100001: "));
    }
}
