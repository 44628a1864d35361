//! Regular expressions of subscriptions, with the syntax and meaning of RE2. An expression matches
//! whole topic names, in time linear in their length.
//!
//! Jobs compile and resolve the expressions: a request only parses them.
//! The matched topics are part of the replicated state.

mod ascii;

use crate::types::{ids::TopicName, topics::Metadata};
use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::{
    ast::parse::ParserBuilder,
    hir::{Class, Hir, HirKind, Look, translate::TranslatorBuilder},
};
use std::collections::BTreeSet;

/// Maximum length of an expression, bytes. librdkafka joins all patterns of a consumer into one.
pub const LENGTH_MAX: usize = 16 << 10;
/// Maximum number of states of a compiled expression.
const STATES_MAX: u64 = 1 << 16;
/// Enough bytes for that many states.
const PROGRAM_MAX: usize = 32 << 20;
/// Maximum depth of nested groups.
const DEPTH_MAX: u32 = 64;
/// The minimum time between two jobs that resolve the expressions of a group.
pub const REFRESH_MIN_MS: u64 = 10_000;
/// The expressions of a group are resolved again after this time, even without known changes.
pub const REFRESH_MS: u64 = 600_000;

pub fn check_length(expression: &str) -> Result<(), String> {
    if expression.len() > LENGTH_MAX {
        return Err(format!("it has {} bytes, the maximum is {LENGTH_MAX}", expression.len()));
    }
    Ok(())
}

/// Checks an expression without compiling it, in time linear in its length. The error says what is
/// wrong with it.
pub fn check(expression: &str) -> Result<(), String> {
    parse(expression).map(drop)
}

/// Compiles an expression, with the errors of [`check`].
pub fn compile(expression: &str) -> Result<Regex, String> {
    let whole = Hir::concat(vec![Hir::look(Look::Start), parse(expression)?, Hir::look(Look::End)]);
    RegexBuilder::new(&whole.to_string())
        .size_limit(PROGRAM_MAX)
        .nest_limit(4 * DEPTH_MAX)
        .build()
        .map_err(describe)
}

fn parse(expression: &str) -> Result<Hir, String> {
    check_length(expression)?;
    let text = translate(expression)?;
    let mut ast =
        ParserBuilder::new().nest_limit(DEPTH_MAX).build().parse(&text).map_err(describe)?;
    ascii::restrict(&text, &mut ast).map_err(describe)?;
    let mut translator = TranslatorBuilder::new().unicode(false).utf8(false).build();
    let hir = translator.translate(&text, &ast).map_err(describe)?;
    if states(&hir) > STATES_MAX {
        return Err(format!(
            "it needs more than {STATES_MAX} states: use smaller repetition counts"
        ));
    }
    Ok(hir)
}

/// The last line of an error has its cause. The others repeat the expression.
fn describe(error: impl ToString) -> String {
    let text = error.to_string();
    text.lines().last().unwrap_or("invalid expression").trim_start_matches("error: ").to_string()
}

/// Estimates the number of states of the compiled expression.
fn states(hir: &Hir) -> u64 {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Unicode(_)) => 1,
        HirKind::Literal(literal) => literal.0.len() as u64,
        HirKind::Class(Class::Bytes(class)) => 1 + class.ranges().len() as u64 / 4,
        HirKind::Capture(capture) => states(&capture.sub).saturating_add(2),
        HirKind::Repetition(r) => {
            let copies = r.max.unwrap_or(r.min).max(1);
            states(&r.sub).saturating_mul(copies.into()).saturating_add(1)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().map(states).fold(0, u64::saturating_add)
        }
    }
}

/// The topics whose whole name matches.
pub fn resolve(expression: &str, image: &Metadata) -> BTreeSet<TopicName> {
    // Only expressions that compile are recorded.
    let Ok(regex) = compile(expression) else { return BTreeSet::new() };
    image.topics.keys().filter(|t| regex.is_match(t.as_str().as_bytes())).cloned().collect()
}

/// Translates RE2 to the syntax of the engine. They differ in `\Q…\E`, which quotes, and in
/// classes, where `[`, `&&`, `--` and `~~` have no special meaning in RE2.
fn translate(expression: &str) -> Result<String, String> {
    let mut out = String::with_capacity(expression.len() + 8);
    let mut rest = expression;
    let mut in_class = false;
    while let Some(c) = rest.chars().next() {
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (text, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out.push_str(&regex::escape(text));
            rest = after;
            continue;
        }
        let taken = match c {
            '\\' => {
                1 + rest[1..].chars().next().ok_or("it ends with a single backslash")?.len_utf8()
            }
            '[' if in_class && rest.starts_with("[:") => rest.find(":]").map_or(1, |end| end + 2),
            _ => c.len_utf8(),
        };
        let (token, after) = rest.split_at(taken);
        match token {
            "[" if in_class => out.push_str(r"\["),
            "&" | "~" if in_class => out.extend(['\\', c]),
            // The first dash is part of a range, the second is a literal.
            "-" if in_class && out.ends_with('-') => out.push_str(r"\-"),
            "[" => {
                in_class = true;
                out.push('[');
                // A bracket at the start of a class is a literal.
                let negated = after.strip_prefix('^');
                if let Some(tail) = negated.unwrap_or(after).strip_prefix(']') {
                    out.push_str(if negated.is_some() { r"^\]" } else { r"\]" });
                    rest = tail;
                    continue;
                }
            }
            "]" => {
                in_class = false;
                out.push(']');
            }
            other => out.push_str(other),
        }
        rest = after;
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(expression: &str, name: &str) -> bool {
        compile(expression).expect("an expression").is_match(name.as_bytes())
    }

    #[test]
    fn whole_names_only() {
        assert!(matches("t.*", "t1") && matches("^t.*$", "topic") && matches("a|b", "b"));
        assert!(!matches("^topic", "topic-1") && !matches("opi", "topic") && !matches("a|b", "ab"));
        assert!(!matches("(?m)^a$", "a\nb"));
    }
    #[test]
    fn what_means_something_else_in_other_engines() {
        assert!(
            matches(r"\Qa.b\E.", "a.bc") && !matches(r"\Qa.b\E", "axb") && matches(r"\Qa+", "a+")
        );
        assert!(
            matches("[[a]x", "[x")
                && matches("[a&&b]", "&")
                && matches("[a~~b]", "~")
                && matches("[]a]", "]")
                && !matches("[^]a]", "]")
        );
        assert!(
            matches("[[:alpha:]_]+", "ab_c") && matches(r"[a\]]+", "a]") && matches("[+--]", ",")
        );
        // An escaped bracket neither starts nor ends a class, and a bracket inside a class starts
        // none.
        assert!(
            matches(r"[\]&&a]", "&") && matches(r"\[&&]", "[&&]") && matches("[[a]b:]", "[b:]")
        );
        assert!(
            matches(r"\d{2,3}", "42")
                && matches("(?i)ORDERS", "orders")
                && matches("(?P<x>a)b", "ab")
        );
    }
    #[test]
    fn unicode_classes_match_their_ascii_characters() {
        for (expression, yes, no) in [
            (r"\p{L}+\pN", "ab1", "a-1"),
            (r"\P{Lu}", "a", "A"),
            (r"(?i)\p{Lu}", "a", "1"),
            (r"[^\p{Ll}_]", "A", "a"),
            (r"a\p{Greek}?", "a", "ab"),
            (r"[b-é]|ü", "z", "a"),
            (r"(?u)\w(?-u:\d)\b", "a1", "aa"),
            (r"[\x00-\x{10FFFF}]", "-", ""),
        ] {
            assert!(matches(expression, yes) && !matches(expression, no), "{expression}");
        }
        assert!(check(r"\p{NoSuchClass}").is_err());
    }
    /// Folding the case of a Unicode class takes milliseconds, and an expression can have thousands.
    #[test]
    fn no_class_reaches_beyond_bytes() {
        for class in [r"\p{Any}", r"[\w]", r"[\x00-\x{10FFFF}]", r"(?u:[[:^alpha:]])", r"[\P{L}]"] {
            let hir = parse(&format!("(?i){}", class.repeat(900))).expect(class);
            let HirKind::Concat(classes) = hir.kind() else { panic!("{class}: {hir:?}") };
            let is_bytes = |c: &Hir| matches!(c.kind(), HirKind::Class(Class::Bytes(_)));
            assert!(classes.iter().all(is_bytes), "{class}");
        }
    }
    #[test]
    fn the_largest_accepted_expressions_compile() {
        for expression in ["(?:a{0,1000}){65}", "(?:(?:[ace]?|b*){100}){150}", r"(?:\w{1000}){32}"]
        {
            assert_eq!((check(expression), compile(expression).map(drop)), (Ok(()), Ok(())));
        }
    }
    #[test]
    fn what_is_not_one_is_refused() {
        for bad in [
            "[",
            "(",
            "a)(b",
            "*",
            r"a\",
            r"(a)\1",
            "(?=a)",
            "a{1001}{1001}",
            &"a".repeat(LENGTH_MAX + 1),
            &"(".repeat(200),
        ] {
            assert!(compile(bad).is_err_and(|why| !why.is_empty()), "{bad}");
        }
    }
}
