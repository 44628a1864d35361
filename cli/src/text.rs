//! Makes text from users harmless for terminals, logs and shells.

use std::fmt::Write;

/// Whether a character controls a terminal, ends a line or changes the direction of text.
fn is_harmful(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, write: impl Fn(&mut String, char) -> std::fmt::Result) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_harmful(c) {
            write(&mut escaped, c).expect("a string has room");
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// The text in one line, with escapes such as `\n` and `\u{1b}`. A second call changes nothing.
pub fn printable(text: &str) -> String {
    escape(text, |out, c| write!(out, "{}", c.escape_default()))
}

/// As [`printable`], for a text whose line ends are Baton's own.
pub fn printable_lines(text: &str) -> String {
    text.split('\n').map(printable).collect::<Vec<_>>().join("\n")
}

/// As [`printable_lines`], for serialized JSON. Its value stays the same.
pub fn printable_json(json: &str) -> String {
    escape(json, |out, c| match c {
        '\n' => out.write_char(c),
        _ => write!(out, "\\u{:04x}", u32::from(c)),
    })
}

/// The text as one word of a shell command.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.,:/@+=".contains(c);
    // zsh expands a word that starts with `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.into();
    }
    if !text.chars().any(is_harmful) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let quoted = escape(&text.replace('\\', r"\\").replace('\'', r"\'"), |out, c| {
        c.to_string().bytes().try_for_each(|byte| write!(out, "\\{byte:03o}"))
    });
    format!("$'{quoted}'")
}

/// A command to suggest, such as `` `baton group why 'my group'` ``.
pub fn suggest(subcommand: &str, names: &[&str]) -> String {
    let end_of_options = if names.iter().any(|n| n.starts_with('-')) { " --" } else { "" };
    let words: Vec<String> = names.iter().map(|name| shell_word(name)).collect();
    format!("`baton {subcommand}{end_of_options} {}`", words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a\n\r\t\x1b[2J\x7f\u{9b}\u{202e}\u{2028}\u{2066}\u{200f}1";

    #[test]
    fn harmful_characters_become_escapes_and_others_stay() {
        let expected = r"a\n\r\t\u{1b}[2J\u{7f}\u{9b}\u{202e}\u{2028}\u{2066}\u{200f}1";
        assert_eq!([printable(HOSTILE), printable(expected)], [expected; 2]);
        let harmless = "注文 שלום café 👩\u{200d}💻 \"'";
        assert_eq!(printable(harmless), harmless);
        assert_eq!(printable_lines("a\r\nb"), "a\\r\nb");
    }

    #[test]
    fn json_keeps_its_value() {
        let value = serde_json::json!({HOSTILE: [HOSTILE]});
        let text = printable_json(&format!("{value:#}"));
        assert_eq!(printable_lines(&text), text);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).expect("JSON"), value);
    }

    #[test]
    fn a_shell_reads_each_word_back() {
        if std::process::Command::new("bash").arg("--version").output().is_err() {
            return baton_testkit::skip("quoting is not tested, bash is not installed").unwrap();
        }
        let mixed = format!("it's \\n {HOSTILE}");
        for text in ["", "a b", "it's", "$(echo x)`echo y`", "*", "~", "#a", "a;b|c&", "é", &mixed]
        {
            let word = shell_word(text);
            assert_eq!(printable(&word), word);
            let script = format!("printf '[%s]' {word}");
            let output = std::process::Command::new("bash").args(["-c", &script]).output();
            assert_eq!(output.expect("bash").stdout, format!("[{text}]").as_bytes(), "{word}");
        }
        assert_eq!(suggest("group why", &["billing-1"]), "`baton group why billing-1`");
        assert_eq!(suggest("member remove", &["a b", "-m"]), "`baton member remove -- 'a b' -m`");
    }
}
