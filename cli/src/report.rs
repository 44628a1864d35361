//! What a command prints about a change. With `-o json`, standard output has one JSON value and
//! nothing else.

use crate::{
    api::{Api, Exit, Failure, Format, print_json},
    output::{print, print_json_line, print_note},
};
use serde::Serialize;

/// The option `-o`, for commands that need no connection.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Output {
    /// Output format
    #[arg(short, long, value_enum, default_value = "table")]
    pub output: Format,
}

impl Output {
    /// Prints the result of a command.
    pub fn print(self, json: &impl Serialize, text: &str) {
        if self.output == Format::Json { print_json(json) } else { print(text) }
    }

    /// Prints one of many results in one line.
    pub fn print_event(self, json: &impl Serialize, text: &str) {
        if self.output == Format::Json { drop(print_json_line(json)) } else { print(text) }
    }
}

/// Prints the result of a command that has succeeded.
pub fn done(api: &Api, json: &impl Serialize, text: &str) -> Result<Exit, Failure> {
    Output { output: if api.json { Format::Json } else { Format::Table } }.print(json, text);
    Ok(Exit::Success)
}

/// Prints a text for people that is not the result, such as the progress.
pub fn note(api: &Api, text: &str) {
    if api.json { print_note(text) } else { print(text) }
}

/// The user has answered no.
pub fn declined(api: &Api) -> Result<Exit, Failure> {
    const TEXT: &str = "nothing was changed";
    if api.json {
        return Err(Failure::new(TEXT));
    }
    print(TEXT);
    Ok(Exit::Failed)
}
