//! Restricts an expression to ASCII, in which all topic names are written.
//!
//! It then matches the same names. Unicode classes have up to a million characters, and folding the
//! case of one takes milliseconds.

use regex_syntax::{
    ast::{
        Ast, ClassBracketed, ClassSet, ClassSetItem, ClassSetRange, ClassSetUnion, ClassUnicode,
        ClassUnicodeKind, Flag, Flags, FlagsItemKind, GroupKind, Literal, LiteralKind,
    },
    hir::{Class, Error, HirKind, translate::Translator},
};

/// The last ASCII character. It is in no topic name, so it can stand for all later ones.
const LAST: char = '\x7f';

/// `text` is the expression that `ast` was parsed from. Fails for an unknown Unicode class.
pub fn restrict(text: &str, ast: &mut Ast) -> Result<(), Error> {
    match ast {
        Ast::Literal(literal) => restrict_literal(literal),
        Ast::Flags(set) => remove_unicode_flag(&mut set.flags),
        Ast::ClassUnicode(class) => *ast = Ast::class_bracketed(ascii_class(text, class)?),
        Ast::ClassBracketed(class) => restrict_set(text, &mut class.kind)?,
        Ast::Repetition(repetition) => restrict(text, &mut repetition.ast)?,
        Ast::Group(group) => {
            if let GroupKind::NonCapturing(flags) = &mut group.kind {
                remove_unicode_flag(flags);
            }
            restrict(text, &mut group.ast)?
        }
        Ast::Alternation(all) => all.asts.iter_mut().try_for_each(|a| restrict(text, a))?,
        Ast::Concat(all) => all.asts.iter_mut().try_for_each(|a| restrict(text, a))?,
        Ast::Empty(_) | Ast::Dot(_) | Ast::Assertion(_) | Ast::ClassPerl(_) => {}
    }
    Ok(())
}

fn restrict_set(text: &str, set: &mut ClassSet) -> Result<(), Error> {
    match set {
        ClassSet::Item(item) => restrict_item(text, item),
        ClassSet::BinaryOp(op) => {
            restrict_set(text, &mut op.lhs)?;
            restrict_set(text, &mut op.rhs)
        }
    }
}

fn restrict_item(text: &str, item: &mut ClassSetItem) -> Result<(), Error> {
    match item {
        ClassSetItem::Literal(literal) => restrict_literal(literal),
        ClassSetItem::Range(range) => {
            restrict_literal(&mut range.start);
            restrict_literal(&mut range.end);
        }
        ClassSetItem::Unicode(class) => {
            *item = ClassSetItem::Bracketed(Box::new(ascii_class(text, class)?))
        }
        ClassSetItem::Bracketed(class) => restrict_set(text, &mut class.kind)?,
        ClassSetItem::Union(all) => {
            all.items.iter_mut().try_for_each(|i| restrict_item(text, i))?
        }
        ClassSetItem::Empty(_) | ClassSetItem::Ascii(_) | ClassSetItem::Perl(_) => {}
    }
    Ok(())
}

fn restrict_literal(literal: &mut Literal) {
    (literal.kind, literal.c) = (LiteralKind::Verbatim, literal.c.min(LAST));
}

fn remove_unicode_flag(flags: &mut Flags) {
    flags.items.retain(|item| item.kind != FlagsItemKind::Flag(Flag::Unicode));
}

/// The ASCII characters of a Unicode class.
fn ascii_class(text: &str, class: &ClassUnicode) -> Result<ClassBracketed, Error> {
    // The case is folded before a class is negated, so the negation stays outside.
    let is_inverted = matches!(class.kind, ClassUnicodeKind::NamedValue { .. })
        && class.is_negated() != class.negated;
    let plain = Ast::class_unicode(ClassUnicode { negated: is_inverted, ..class.clone() });
    let span = class.span;
    let literal = |c: char| Literal { span, kind: LiteralKind::Verbatim, c: c.min(LAST) };
    let mut items = Vec::new();
    // A class of one character becomes a literal. None of these is ASCII, except the space.
    if let HirKind::Class(Class::Unicode(all)) = Translator::new().translate(text, &plain)?.kind() {
        items.extend(all.iter().take_while(|range| range.start() <= LAST).map(|range| {
            let (start, end) = (literal(range.start()), literal(range.end()));
            ClassSetItem::Range(ClassSetRange { span, start, end })
        }));
    }
    let kind = ClassSet::Item(ClassSetItem::Union(ClassSetUnion { span, items }));
    Ok(ClassBracketed { span, negated: class.is_negated(), kind })
}
