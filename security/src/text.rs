//! Reads text files as editors on any system save them. All files that people write come through
//! here.

use std::{io, path::Path};

/// How the text of a file is stored.
enum Encoding {
    Utf8,
    Utf16 { is_big_endian: bool },
}

fn encoding(bytes: &[u8]) -> Encoding {
    // Without a byte order mark, ASCII at the start shows UTF-16 by its zero bytes.
    match bytes {
        [0xff, 0xfe, ..] | [1..=127, 0, 1..=127, 0, ..] => Encoding::Utf16 { is_big_endian: false },
        [0xfe, 0xff, ..] | [0, 1..=127, 0, 1..=127, ..] => Encoding::Utf16 { is_big_endian: true },
        _ => Encoding::Utf8,
    }
}

/// Reads a file with [`decode_text`].
pub fn read_text(file: &Path) -> io::Result<String> {
    std::fs::read(file).map(|bytes| decode_text(&bytes))
}

/// The text of a file in UTF-8 or UTF-16. A byte order mark is left out, and every line ends with
/// `\n`, as on Unix.
pub fn decode_text(bytes: &[u8]) -> String {
    let text = match encoding(bytes) {
        Encoding::Utf8 => String::from_utf8_lossy(bytes).into_owned(),
        Encoding::Utf16 { is_big_endian } => {
            let unit = if is_big_endian { u16::from_be_bytes } else { u16::from_le_bytes };
            let units = bytes.chunks(2).map(|c| unit([c[0], *c.get(1).unwrap_or(&0)]));
            String::from_utf16_lossy(&units.collect::<Vec<u16>>())
        }
    };
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n")
}

/// Encodes `text` so that it can be appended to a file with this content.
pub fn encode_like(content: &[u8], text: &str) -> Vec<u8> {
    match encoding(content) {
        Encoding::Utf8 => text.into(),
        Encoding::Utf16 { is_big_endian } => {
            let bytes = if is_big_endian { u16::to_be_bytes } else { u16::to_le_bytes };
            text.encode_utf16().flat_map(bytes).collect()
        }
    }
}

/// The trimmed lines that are neither empty nor comments, with their numbers from 1.
pub fn content_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_the_same_text_from_every_editor() {
        let text = "# ü\nann admin\n";
        let utf16 = |unit: fn(u16) -> [u8; 2], text: &str| -> Vec<u8> {
            ['\u{feff}'.to_string().as_str(), text].concat().encode_utf16().flat_map(unit).collect()
        };
        let windows = text.replace('\n', "\r\n");
        for (name, bytes) in [
            ("Unix", text.as_bytes().to_vec()),
            ("Windows", windows.clone().into_bytes()),
            ("old Mac", text.replace('\n', "\r").into_bytes()),
            ("Notepad", format!("\u{feff}{windows}").into_bytes()),
            ("PowerShell 5", utf16(u16::to_le_bytes, &windows)),
            ("big-endian", utf16(u16::to_be_bytes, text)),
            ("iconv", utf16(u16::to_le_bytes, text)[2..].to_vec()),
        ] {
            assert_eq!(decode_text(&bytes), text, "{name}");
            let longer = [bytes.clone(), encode_like(&bytes, "bob")].concat();
            assert_eq!(decode_text(&longer), format!("{text}bob"), "{name}");
        }
    }
}
