//! Which crate may depend on which, and the order of the modules inside of crates.

mod imports;
mod modules;

use anyhow::{Context, Result, bail};
use modules::{Layers, MODULES};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::Command,
};

/// Changing this table is an architecture decision (`docs/internals/adr/`).
const DEPENDENCIES: &[(&str, &[&str])] = &[
    (FEATURES, &[]),
    ("baton-coordinator", &[]),
    ("baton-storage", &[]),
    ("baton-api-types", &[]),
    ("baton-security", &[]),
    ("baton-raft", &["baton-storage", "baton-security"]),
    ("baton-node", &["baton-coordinator", "baton-raft", "baton-storage"]),
    ("baton-api", &["baton-node", "baton-coordinator", "baton-api-types", "baton-security"]),
    ("baton-kafka", &["baton-node", "baton-coordinator", "baton-security"]),
    ("baton-client", &["baton-api-types", "baton-security"]),
    ("baton-cli", &["baton-client", "baton-api-types"]),
    (
        "baton-server",
        &[
            "baton-api",
            "baton-kafka",
            "baton-node",
            "baton-raft",
            "baton-storage",
            "baton-coordinator",
            "baton-cli",
            "baton-client",
            "baton-api-types",
            "baton-security",
            "baton-verdict",
        ],
    ),
    ("baton-verdict", &[]),
    ("baton-checkers", &["baton-coordinator", "baton-verdict"]),
    ("baton-testkit", &[]),
    ("baton-shard-harness", &["baton-coordinator"]),
    (
        "baton-core-sim",
        &[
            "baton-coordinator",
            "baton-checkers",
            "baton-seeded-bugs",
            "baton-shard-harness",
            "baton-testkit",
            "baton-verdict",
        ],
    ),
    ("baton-golden", &["baton-coordinator", "baton-shard-harness"]),
    ("baton-kafka-clients", &["baton-process-tests", "baton-testkit"]),
    ("baton-scenarios", &["baton-coordinator", "baton-shard-harness"]),
    ("baton-bench", &["*"]),
    ("baton-cluster-sim", &["*"]),
    ("baton-process-tests", &["baton-checkers", "baton-client", "baton-testkit"]),
    ("baton-pinned-formats", &[]),
    ("baton-seeded-bugs", &[]),
    ("baton-xtask", &["baton-seeded-bugs", "baton-testkit"]),
];

/// A crate without code, which every other one may use.
const FEATURES: &str = "baton-features";

/// Fails on a dependency between crates, or between the modules of a crate, that the tables do not
/// allow.
pub fn check() -> Result<()> {
    check_crates()?;
    check_modules()
}

fn check_crates() -> Result<()> {
    let out = Command::new("cargo")
        .args(["metadata", "--format-version", "1", "--no-deps"])
        .output()
        .context("cargo metadata cannot be started")?;
    let metadata =
        serde_json::from_slice(&out.stdout).context("cargo metadata did not print JSON")?;
    let forbidden = forbidden_dependencies(&metadata)?;
    if !forbidden.is_empty() {
        bail!("dependencies that xtask/src/layers.rs does not allow: {}", forbidden.join(", "));
    }
    Ok(())
}

fn forbidden_dependencies(metadata: &serde_json::Value) -> Result<Vec<String>> {
    let mut forbidden = Vec::new();
    for p in metadata["packages"].as_array().context("cargo metadata has no packages")? {
        let name = p["name"].as_str().unwrap_or_default();
        let Some((_, allowed)) = DEPENDENCIES.iter().find(|(n, _)| *n == name) else {
            forbidden.push(format!("{name} (not in the table)"));
            continue;
        };
        for d in p["dependencies"].as_array().into_iter().flatten() {
            let to = d["name"].as_str().unwrap_or_default();
            let test_only = d["kind"].as_str() == Some("dev");
            if to.starts_with("baton-")
                && to != FEATURES
                && !test_only
                && !allowed.contains(&to)
                && !allowed.contains(&"*")
            {
                forbidden.push(format!("{name} → {to}"));
            }
        }
    }
    Ok(forbidden)
}

fn check_modules() -> Result<()> {
    let mut forbidden = Vec::new();
    for (folder, parent, layers) in MODULES {
        let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder).join("src");
        for file in rust_files(&src)? {
            let text = std::fs::read_to_string(&file)?;
            let path = file.strip_prefix(&src)?;
            let module = path.with_extension("");
            let module: Vec<&str> = module.iter().filter_map(|part| part.to_str()).collect();
            if module != ["lib"] && module.len() > parent.len() && module.starts_with(parent) {
                let found = forbidden_imports(layers, parent.len(), &module, &text);
                let name = format!("{folder}/src/{}", path.display());
                forbidden.extend(found.iter().map(|what| format!("\n  {name} {what}")));
            }
        }
    }
    if !forbidden.is_empty() {
        bail!("against the order of modules in xtask/src/layers/modules.rs:{}", forbidden.concat());
    }
    Ok(())
}

fn rust_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(rust_files(&path)?);
        } else if path.extension().is_some_and(|e| e == "rs") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// What a file does against the order, for example an import from the same or a higher layer.
/// `module` is the path of the file's module, such as `["decide", "offsets"]`. Its first `depth`
/// names are the parent of the ordered modules.
fn forbidden_imports(layers: Layers, depth: usize, module: &[&str], text: &str) -> Vec<String> {
    let layer = |name: &str| layers.iter().position(|names| names.contains(&name));
    let (parent, own) = (&module[..depth], module[depth]);
    let Some(own_layer) = layer(own) else {
        return vec!["has no layer".into()];
    };
    let paths = imports::absolute_paths(module, text);
    let siblings = paths.iter().filter_map(|path| path.strip_prefix(parent)?.first().copied());
    let is_forbidden = |to: &&str| *to != own && layer(to).is_none_or(|to| to >= own_layer);
    let forbidden: BTreeSet<&str> = siblings.filter(is_forbidden).collect();
    forbidden.into_iter().map(|to| format!("imports {to}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use modules::{CLI_LAYERS, COORDINATOR_LAYERS, DECIDE_LAYERS};

    #[test]
    fn the_workspace_has_only_allowed_dependencies() {
        check_crates().expect("no other dependency");
    }

    #[test]
    fn modules_import_only_lower_layers() {
        check_modules().expect("no import against the order");
    }

    #[test]
    fn an_import_against_the_order_is_reported() {
        let found = |module: &[&str], text| forbidden_imports(COORDINATOR_LAYERS, 0, module, text);
        let text = "use super::super::shard::Now;\nuse crate::{\n    types::{ids::*, state::*},\n    \
                    decide::{self, offload},\n};\n// crate::classic is a comment\n";
        assert_eq!(found(&["reconcile", "consumer"], text), ["imports decide", "imports shard"]);
        assert!(found(&["shard", "classic"], text).is_empty());
    }

    #[test]
    fn a_protocol_imports_shared_rules_but_no_other_protocol_and_no_shared_rule_imports_it() {
        let found = |module: &[&str], text| forbidden_imports(DECIDE_LAYERS, 1, module, text);
        let text = "use crate::{decide::{errors::*, http::leave}, shard::Now};\nuse super::view;";
        assert_eq!(found(&["decide", "streams", "heartbeat"], text), ["imports http"]);
        let text = "use super::{streams::problem, withheld};\nfn f() { super::decide_timer() }";
        assert_eq!(found(&["decide", "target"], text), ["imports decide_timer", "imports streams"]);
    }

    #[test]
    fn modules_without_a_layer_and_items_of_the_root_are_reported() {
        let found = |module: &[&str], text| forbidden_imports(CLI_LAYERS, 0, module, text);
        assert_eq!(found(&["node"], "let c: crate::Command = run();"), ["imports Command"]);
        assert_eq!(found(&["new"], ""), ["has no layer"]);
        assert!(found(&["node"], "mod tests {\n    use super::Command;\n}").is_empty());
    }

    #[test]
    fn a_forbidden_dependency_is_reported() {
        let metadata = serde_json::json!({"packages": [
            {"name": "baton-coordinator", "dependencies": [{"name": "baton-raft", "kind": null}]}
        ]});
        let forbidden = forbidden_dependencies(&metadata).expect("readable");
        assert_eq!(forbidden, ["baton-coordinator → baton-raft"]);
    }
}
