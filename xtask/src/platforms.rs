//! `cargo xtask test platforms`: the compiler accepts the server and the client for macOS, and the
//! client for Windows. Nothing is linked or run.

use crate::{
    cargo::{cargo_command, run as run_cargo},
    release::{TOOLS, conda},
    skip,
};
use anyhow::Result;
use std::{env, fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

/// The target, its name in zig, and what is compiled.
const PLATFORMS: [(&str, &str, &str); 2] = [
    ("aarch64-apple-darwin", "aarch64-macos", "check -p baton-client -p baton-server"),
    ("x86_64-pc-windows-msvc", "x86_64-windows-gnu", "check -p baton-client"),
];

/// zig compiles the C code of dependencies for every system. It does not know the names of targets
/// that Rust's build scripts pass.
const COMPILER: &str = r#"#!/bin/sh
for arg; do
    shift
    case $arg in
        --target=* | -arch | arm64 | -mmacosx-version-min=*) ;;
        *) set -- "$@" "$arg" ;;
    esac
done
exec "$ZIG" cc -target "$ZIG_TARGET" -isystem "${0%/*}/headers" "$@"
"#;

/// What mimalloc needs of Apple's headers that zig does not have. The real ones declare the same.
const HEADERS: [(&str, &str); 2] = [
    ("CommonCryptoError.h", "enum { kCCSuccess = 0 };\n"),
    ("CommonRandom.h", "#include <stddef.h>\nint CCRandomGenerateBytes(void *, size_t);\n"),
];

/// Build scripts use the librarian of each system in its own way, and zig has both.
const LIBRARIAN: &str = "#!/bin/sh
case $ZIG_TARGET in *windows*) exec \"$ZIG\" lib \"$@\" ;; *) exec \"$ZIG\" ar \"$@\" ;; esac
";

pub fn check() -> Result<()> {
    if Command::new("micromamba").arg("--version").output().is_err() {
        return skip("macOS and Windows are not checked, that needs micromamba");
    }
    let tools = env::current_dir()?.join(TOOLS).join("platforms");
    if !tools.join("bin/zig").exists() {
        let version = env!("CARGO_PKG_RUST_VERSION");
        let libraries = PLATFORMS.map(|(triple, ..)| format!("rust-std-{triple}={version}"));
        let packages = [format!("rust={version}"), "zig".into()].into_iter().chain(libraries);
        conda(&tools, &packages.collect::<Vec<_>>())?;
    }
    let compiler = tools.join("bin/zig-for-cargo");
    write_program(&compiler, COMPILER)?;
    let headers = tools.join("bin/headers/CommonCrypto");
    fs::create_dir_all(&headers)?;
    for (name, text) in HEADERS {
        fs::write(headers.join(name), text)?;
    }
    let librarian = tools.join("bin/zig-librarian");
    write_program(&librarian, LIBRARIAN)?;
    for (triple, zig_target, command) in PLATFORMS {
        let name = triple.replace('-', "_");
        run_cargo(
            cargo_command(command)
                .args(["--target", triple])
                .env("RUSTC", tools.join("bin/rustc"))
                .env("ZIG", tools.join("bin/zig"))
                .env("ZIG_TARGET", zig_target)
                .env(format!("CC_{name}"), &compiler)
                .env(format!("AR_{name}"), &librarian),
        )?;
    }
    Ok(())
}

fn write_program(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text)?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o755))?)
}
