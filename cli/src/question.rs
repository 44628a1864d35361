//! Questions to the user before a change.

use crate::{api::Failure, output::print_error, text::printable};
use std::io::{BufRead, IsTerminal, Write};

/// Asks on the terminal. Without one the caller must pass `--yes`.
pub fn confirm(question: &str) -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new(
            "cannot ask for confirmation without a terminal; add --yes to confirm",
        ));
    }
    ask(question)
}

/// Warns of a consequence, and asks if a person reads the output and can answer. Otherwise the caller
/// is a script, which decided before.
pub fn warn(warning: &str, question: &str, yes: bool) -> Result<bool, Failure> {
    print_error(warning);
    if yes || !has_terminal() { Ok(true) } else { ask(question) }
}

/// Whether a person reads the output and can answer.
pub fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

fn ask(question: &str) -> Result<bool, Failure> {
    // Not to standard output, which may have to be JSON.
    let _ = write!(std::io::stderr(), "{} [y/N] ", printable(question));
    let mut answer = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut answer)
        .map_err(|e| Failure::new(format!("cannot read the answer: {e}")))?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}
