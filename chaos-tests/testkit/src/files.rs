//! Lists the project's files without git, which a source archive lacks.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Directories that tools and nodes create. Hidden ones are skipped too.
const GENERATED: [&str; 6] =
    ["target", "baton-data", "node_modules", "dist", "build", "__pycache__"];

pub fn workspace_root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("this package is in chaos-tests/").into()
}

/// All source files and documents, sorted and relative to [`workspace_root`].
pub fn source_files() -> Vec<PathBuf> {
    let (root, mut files, mut directories) = (workspace_root(), Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root.join(&directory)).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_hidden = name.starts_with('.') && name != ".ci";
            let is_skipped = is_hidden || GENERATED.contains(&name.as_str());
            match entry.file_type() {
                Ok(kind) if kind.is_file() => files.push(directory.join(name)),
                Ok(kind) if kind.is_dir() && !is_skipped => directories.push(directory.join(name)),
                _ => {}
            }
        }
    }
    files.sort();
    files
}
