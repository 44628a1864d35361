//! Kafka's `ssl.principal.mapping.rules`, with the meaning that Java gives their expressions.

use regex::{Captures, Regex};

/// Classes that contain only ASCII in Java, and their form for `regex`.
const ASCII_CLASSES: [(&str, &str); 19] = [
    (r"\w", "[[:word:]]"),
    (r"\W", "[[:^word:]]"),
    (r"\d", "[[:digit:]]"),
    (r"\D", "[[:^digit:]]"),
    (r"\s", "[[:space:]]"),
    (r"\S", "[[:^space:]]"),
    (r"\p{Alnum}", "[[:alnum:]]"),
    (r"\p{Alpha}", "[[:alpha:]]"),
    (r"\p{ASCII}", "[[:ascii:]]"),
    (r"\p{Blank}", "[[:blank:]]"),
    (r"\p{Cntrl}", "[[:cntrl:]]"),
    (r"\p{Digit}", "[[:digit:]]"),
    (r"\p{Graph}", "[[:graph:]]"),
    (r"\p{Lower}", "[[:lower:]]"),
    (r"\p{Print}", "[[:print:]]"),
    (r"\p{Punct}", "[[:punct:]]"),
    (r"\p{Space}", "[[:space:]]"),
    (r"\p{Upper}", "[[:upper:]]"),
    (r"\p{XDigit}", "[[:xdigit:]]"),
];

/// One rule.
pub enum Rule {
    /// The subject is the name.
    Default,
    Replace(Box<Replacement>),
}

pub struct Replacement {
    pattern: Regex,
    /// The rule applies if the pattern matches the whole subject.
    whole: Regex,
    text: String,
    case: fn(&str) -> String,
}

impl Rule {
    /// The name for a subject. `None`: the rule does not apply.
    pub fn apply(&self, subject: &str) -> Option<String> {
        match self {
            Rule::Default => Some(subject.into()),
            Rule::Replace(r) => {
                r.whole.is_match(subject).then(|| (r.case)(&r.replace_all(subject)))
            }
        }
    }
}

impl Replacement {
    /// As Java's `String.replaceAll`, which also finds an empty match right after another match.
    fn replace_all(&self, subject: &str) -> String {
        let (mut out, mut copied, mut from) = (String::new(), 0, 0);
        while let Some(groups) = self.pattern.captures_at(subject, from) {
            let found = groups.get_match();
            out += &subject[copied..found.start()];
            out += &expand(&self.text, &groups);
            (copied, from) = (found.end(), found.end());
            if found.is_empty() {
                let Some(next) = subject[from..].chars().next() else { break };
                from += next.len_utf8();
            }
        }
        out + &subject[copied..]
    }
}

fn with_ascii_classes(pattern: &str) -> String {
    let (mut out, mut rest) = (String::new(), pattern);
    while let Some(at) = rest.find('\\') {
        out += &rest[..at];
        rest = &rest[at..];
        let class = ASCII_CLASSES.iter().find(|(java, _)| rest.starts_with(java));
        let escape = &rest[..rest.chars().take(2).map(char::len_utf8).sum()];
        let (java, translated) = class.copied().unwrap_or((escape, escape));
        out += translated;
        rest = &rest[java.len()..];
    }
    out + rest
}

/// Reads rules that are separated by commas.
pub fn parse_rules(text: &str) -> Result<Vec<Rule>, String> {
    let (mut rules, mut rest) = (Vec::new(), text);
    while !rest.is_empty() {
        let (rule, after) = match rest.strip_prefix("DEFAULT") {
            Some(after) => (Rule::Default, after),
            None => parse_replacement(rest)?,
        };
        rules.push(rule);
        let after = after.trim_start();
        rest = match after.strip_prefix(',') {
            Some(next) => next.trim_start(),
            None if after.is_empty() => after,
            None => return Err(format!("a comma is missing before {after:?}")),
        };
    }
    Ok(rules)
}

/// Returns the first rule and the text after it.
fn parse_replacement(rules: &str) -> Result<(Rule, &str), String> {
    let parts = rules.strip_prefix("RULE:").and_then(until_slash);
    let parts = parts.and_then(|(pattern, rest)| Some((pattern, until_slash(rest)?)));
    let expected = || format!("{rules:?} is not of the form RULE:pattern/replacement/");
    let (written, (text, after)) = parts.ok_or_else(expected)?;
    let compile = |pattern: &str| {
        Regex::new(pattern).map_err(|e| {
            format!("{e}\nRules cannot use look-around, back-references in the pattern, or \\Q…\\E")
        })
    };
    let translated = with_ascii_classes(written);
    let (pattern, whole) = (compile(&translated)?, compile(&format!("^(?:{translated})$"))?);
    let (case, after): (fn(&str) -> String, _) = match after.chars().next() {
        Some('L') => (str::to_lowercase, &after[1..]),
        Some('U') => (str::to_uppercase, &after[1..]),
        _ => (str::to_owned, after),
    };
    let text = text.into();
    Ok((Rule::Replace(Box::new(Replacement { pattern, whole, text, case })), after))
}

/// The text before and after the first slash without a backslash before it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let slash = text.find(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })?;
    Some((&text[..slash], &text[slash + 1..]))
}

/// Replaces `${name}`, `$1` and so on as Java does: a number ends where no group has a longer one.
fn expand(replacement: &str, groups: &Captures) -> String {
    let (mut out, mut chars) = (String::new(), replacement.chars().peekable());
    while let Some(c) = chars.next() {
        match (c, chars.peek().and_then(|c| c.to_digit(10))) {
            ('\\', _) => out.extend(chars.next()),
            ('$', None) if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                out.extend(groups.name(&name).map(|text| text.as_str()));
            }
            ('$', Some(first)) => {
                chars.next();
                let mut group = first as usize;
                while let Some(digit) = chars.peek().and_then(|c| c.to_digit(10))
                    && group * 10 + (digit as usize) < groups.len()
                {
                    group = group * 10 + digit as usize;
                    chars.next();
                }
                match groups.get(group) {
                    Some(text) => out.push_str(text.as_str()),
                    None if group >= groups.len() => out.push_str(&format!("${group}")),
                    None => {}
                }
            }
            _ => out.push(c),
        }
    }
    out
}
