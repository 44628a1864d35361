//! The invariants and the test layers that check them, read from the table in the manual.

use std::sync::LazyLock;

const DOCUMENT: &str = include_str!("../../../docs/internals/invariants.md");

/// A row of the table.
pub struct Invariant {
    pub number: &'static str,
    pub name: &'static str,
    pub statement: &'static str,
    /// The test layers that check it.
    layers: Vec<&'static str>,
}

/// All invariants, sorted by number.
pub static ALL: LazyLock<Vec<Invariant>> =
    LazyLock::new(|| DOCUMENT.lines().filter_map(parse_row).collect());

fn parse_row(line: &'static str) -> Option<Invariant> {
    let cells: Vec<&str> = line.split('|').map(str::trim).collect();
    let ["", number, name, statement, layers, ""] = cells[..] else { return None };
    let layers = layers.split(", ").collect();
    number.starts_with('I').then_some(Invariant { number, name, statement, layers })
}

/// The invariant with this name.
pub fn find(name: &str) -> Option<&'static Invariant> {
    ALL.iter().find(|i| i.name == name)
}

/// The names of the invariants that a test layer checks.
pub fn checked_by(layer: &str) -> Vec<&'static str> {
    ALL.iter().filter(|i| i.layers.contains(&layer)).map(|i| i.name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_has_the_next_number_a_unique_name_and_known_layers() {
        assert_eq!(ALL.len(), DOCUMENT.lines().filter(|line| line.starts_with("| I")).count());
        for (number, invariant) in (1..).zip(ALL.iter()) {
            assert_eq!(invariant.number, format!("I{number}"));
            assert_eq!(find(invariant.name).unwrap().number, invariant.number);
            for layer in &invariant.layers {
                assert!(["core", "work", "cluster", "processes"].contains(layer), "{layer}");
            }
        }
        assert_eq!(checked_by("work"), ["worked-on", "reported"]);
    }

    #[test]
    #[should_panic(expected = "not in the list")]
    fn unknown_invariant_name_panics() {
        let _ = crate::violation::<()>("unknown", "details");
    }
}
