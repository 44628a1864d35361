//! The programs that some tests need besides Rust.

use super::services::postgres_programs;
use crate::job::{self, command};
use std::{env, path::Path};

#[derive(Clone, Copy)]
pub enum Tool {
    Python,
    Node,
    Go,
    Java,
    Chromium,
    Postgres,
    Root,
    Program(&'static str),
}

impl Tool {
    /// What the user has to install, or None if the tool works.
    pub fn missing(self) -> Option<String> {
        let (works, what) = match self {
            Tool::Python => {
                let has_venv = job::run(&mut command(".", "python3", "-m ensurepip --version"));
                let works =
                    has_venv.is_ok() && has_version("python3", "--version", "Python ", &[3, 15]);
                (works, "Python 3.15 with venv".into())
            }
            Tool::Node => (has_version("node", "--version", "v", &[26]), "Node.js 26".into()),
            Tool::Go => (has_version("go", "version", "version go", &[1, 27]), "Go 1.27".into()),
            Tool::Java => {
                let works = has_version("javac", "--version", "javac ", &[25])
                    && has_version("mvn", "--batch-mode --version", "Maven ", &[3, 10]);
                (works, "JDK 25 and Maven 3.10".into())
            }
            Tool::Chromium => {
                let path = env::var("CHROMIUM").unwrap_or_else(|_| "/usr/bin/chromium".into());
                (Path::new(&path).exists(), format!("{path}, or another path in CHROMIUM"))
            }
            Tool::Postgres => (postgres_programs().is_some(), "a PostgreSQL server".into()),
            Tool::Root => {
                (job::run(&mut command(".", "id", "-u")).is_ok_and(|id| id == "0\n"), "root".into())
            }
            Tool::Program(name) => {
                (job::run(&mut command(".", name, "--version")).is_ok(), name.into())
            }
        };
        (!works).then_some(what)
    }
}

/// Whether the command prints at least this version after `label`.
fn has_version(program: &str, args: &str, label: &str, minimum: &[u32]) -> bool {
    let output = job::run(&mut command(".", program, args)).unwrap_or_default();
    let (_, version) = output.split_once(label).unwrap_or_default();
    let numbers = version.split(|c: char| !c.is_ascii_digit()).flat_map(str::parse::<u32>);
    numbers.take(minimum.len()).ge(minimum.iter().copied())
}
