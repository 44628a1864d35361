//! Reads text files as editors on any system save them. All files that people write come through
//! here.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use std::{io, path::Path};

/// Reads a file with [`decode_text`].
pub fn read_text(file: &Path) -> io::Result<String> {
    std::fs::read(file).map(|bytes| decode_text(&bytes))
}

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark. The mark is left out, and
/// every line ends with `\n`, as on Unix.
pub fn decode_text(bytes: &[u8]) -> String {
    let (text, _, _) = UTF_8.decode(bytes);
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Encodes `text` so that it can be appended to a file with this content.
pub fn encode_like(content: &[u8], text: &str) -> Vec<u8> {
    // `encoding_rs` cannot write UTF-16.
    let to_bytes = match Encoding::for_bom(content) {
        Some((encoding, _)) if encoding == UTF_16LE => u16::to_le_bytes,
        Some((encoding, _)) if encoding == UTF_16BE => u16::to_be_bytes,
        _ => return text.into(),
    };
    text.encode_utf16().flat_map(to_bytes).collect()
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
        ] {
            assert_eq!(decode_text(&bytes), text, "{name}");
            let longer = [bytes.clone(), encode_like(&bytes, "bob")].concat();
            assert_eq!(decode_text(&longer), format!("{text}bob"), "{name}");
        }
    }
}
