//! The programs that some tests need besides Rust.

use super::services::postgres_programs;
use crate::job::{self, command};
use std::{env, path::Path};

/// The dashboard's bundler needs this version.
const NODE_MIN: (u32, u32) = (20, 19);

#[derive(Clone, Copy)]
pub enum Tool {
    Python,
    Node,
    Go,
    Java,
    Chromium,
    Postgres,
}

impl Tool {
    /// What the user has to install, or None if the tool works.
    pub fn missing(self) -> Option<String> {
        let output = |program: &str, args| job::run(&mut command(".", program, args)).ok();
        let (works, what) = match self {
            Tool::Python => {
                (output("python3", "-m ensurepip --version").is_some(), "Python 3 with venv".into())
            }
            Tool::Node => {
                let version = output("node", "--version").unwrap_or_default();
                let mut numbers = version.split(['v', '.']).flat_map(str::parse);
                let works = numbers.next().zip(numbers.next()) >= Some(NODE_MIN);
                (works, format!("Node.js {}.{} or newer", NODE_MIN.0, NODE_MIN.1))
            }
            Tool::Go => (output("go", "version").is_some(), "Go".into()),
            Tool::Java => (output("mvn", "--version").is_some(), "a JDK and Maven".into()),
            Tool::Chromium => {
                let path = env::var("CHROMIUM").unwrap_or_else(|_| "/usr/bin/chromium".into());
                (Path::new(&path).exists(), format!("{path}, or another path in CHROMIUM"))
            }
            Tool::Postgres => (postgres_programs().is_some(), "a PostgreSQL server".into()),
        };
        (!works).then_some(what)
    }
}
