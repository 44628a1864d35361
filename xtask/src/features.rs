//! Fails if a command of `cargo xtask verify` compiles a dependency again, with other features than
//! an earlier one.
//!
//! Each selection of packages gives the dependencies the features that these packages ask for. The
//! crate `xtask/features/` asks for the same ones everywhere.

use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

/// A dependency with everything else that makes cargo compile it separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Unit {
    package: String,
    target: String,
    mode: String,
    profile: String,
    platform: String,
}

type Features = BTreeSet<String>;

/// Compares the commands of [`cargo_command`](crate::cargo::cargo_command) or
/// [`simulated_command`](crate::cargo::simulated_command). They are planned, not executed.
pub fn check(commands: Vec<Command>) -> Result<()> {
    let mut compiled = BTreeMap::new();
    let mut again = Vec::new();
    for mut command in commands {
        let name = command.get_args().map(|a| a.to_string_lossy()).collect::<Vec<_>>().join(" ");
        // `--unit-graph` is not stable. The variable changes nothing else, because nothing is built.
        command.args(["--unit-graph", "-Z", "unstable-options"]).env("RUSTC_BOOTSTRAP", "1");
        let out = command.output().context("cargo cannot be started")?;
        if !out.status.success() {
            bail!("cargo {name}: {}", String::from_utf8_lossy(&out.stderr));
        }
        let graph = serde_json::from_slice(&out.stdout).context("cargo printed no unit graph")?;
        let units = dependencies(&graph);
        again.extend(compiled_again(&compiled, &units).map(|what| format!("{name}: {what}")));
        for (unit, variants) in units {
            compiled.entry(unit).or_insert_with(BTreeSet::new).extend(variants);
        }
    }
    if again.is_empty() {
        return Ok(());
    }
    bail!(
        "these dependencies are compiled again with other features. Add the features to \
         xtask/features/Cargo.toml:\n{}",
        again.join("\n")
    )
}

/// The units of dependencies from a registry, each with the sets of features that it is compiled
/// with.
fn dependencies(graph: &Value) -> BTreeMap<Unit, BTreeSet<Features>> {
    let mut units = BTreeMap::new();
    for unit in graph["units"].as_array().into_iter().flatten() {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
        let package = text(&unit["pkg_id"]);
        if !package.starts_with("registry+") {
            continue;
        }
        let mut profile = unit["profile"].clone();
        // Cargo compares the settings of the profiles, not their names.
        profile.as_object_mut().map(|settings| settings.remove("name"));
        let features = unit["features"].as_array().into_iter().flatten().map(text).collect();
        let key = Unit {
            package: package.rsplit('/').next().unwrap_or_default().into(),
            target: text(&unit["target"]["name"]),
            mode: text(&unit["mode"]),
            profile: profile.to_string(),
            platform: text(&unit["platform"]),
        };
        units.entry(key).or_insert_with(BTreeSet::new).insert(features);
    }
    units
}

/// What `next` compiles although `compiled` has it with other features.
fn compiled_again<'a>(
    compiled: &'a BTreeMap<Unit, BTreeSet<Features>>,
    next: &'a BTreeMap<Unit, BTreeSet<Features>>,
) -> impl Iterator<Item = String> + 'a {
    next.iter().flat_map(|(unit, variants)| {
        let known = compiled.get(unit);
        let new = variants.iter().filter(move |v| known.is_some_and(|known| !known.contains(*v)));
        new.map(move |features| {
            let before = known.into_iter().flatten().next().cloned().unwrap_or_default();
            let differ: Vec<&str> =
                features.symmetric_difference(&before).map(String::as_str).collect();
            format!("{} ({})", unit.package, differ.join(", "))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn graph(package: &str, features: &[&str]) -> BTreeMap<Unit, BTreeSet<Features>> {
        dependencies(&serde_json::json!({"units": [{
            "pkg_id": package, "target": {"name": "tokio"}, "mode": "build", "platform": null,
            "profile": {"name": package, "lto": "false"}, "features": features,
        }]}))
    }

    #[test]
    fn a_dependency_with_other_features_is_reported() {
        let tokio = "registry+https://example.com/index#tokio@1.0.0";
        let first = graph(tokio, &["net", "time"]);
        let again = |next| compiled_again(&first, &next).collect::<Vec<_>>();
        assert_eq!(again(graph(tokio, &["net"])), ["index#tokio@1.0.0 (time)"]);
        assert!(again(graph(tokio, &["time", "net"])).is_empty());
        assert!(again(graph("path+file:///baton/raft#0.1.0", &["x"])).is_empty());
    }
}
