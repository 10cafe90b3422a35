//! Build script that records the commit and links the binary compactly.
//!
//! The binary has megabytes of identical functions, which the linker folds. The development binary
//! (`config/quick.toml`) also has megabytes of relocations, which every node and every command would
//! apply at startup, so it gets a fixed address. Release binaries remain position-independent.
//! `rustflags` cannot replace this script, because those flags also apply to procedural macros,
//! which are shared libraries.
//!
//! Each run of this script recompiles the library and its dependents. A development build therefore
//! does not watch the repository. `make` passes the commit directly to `src/main.rs` instead.

use std::env::var;
use std::path::Path;
use std::process::Command;

/// The option for identical code folding, which LLD has and GNU ld lacks.
const FOLD_CODE: &str = "-Wl,--icf=all";

/// Links an empty library with `option`, and returns whether that succeeded.
fn try_linking(option: &str) -> Option<bool> {
    let flags = var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let mut rustc = Command::new(var("RUSTC").ok()?);
    rustc.args(["-", "--crate-type=cdylib", "--target", &var("TARGET").ok()?]);
    rustc.args(["--out-dir", &var("OUT_DIR").ok()?, &format!("-Clink-arg={option}")]);
    rustc.args(flags.split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Some(rustc.output().ok()?.status.success())
}

/// Runs `git rev-parse` in this package's own repository, and never in one that surrounds it.
fn rev_parse(arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git.args(["--git-dir=.git", "rev-parse"]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Passes the commit to `src/main.rs`, unless the environment already does.
fn record_commit() {
    println!("cargo::rerun-if-env-changed=BUILT_FROM_COMMIT");
    if var("BUILT_FROM_COMMIT").is_ok_and(|commit| !commit.is_empty()) {
        return;
    }
    let Some(commit) = rev_parse(&["--short=12", "HEAD"]) else { return };
    println!("cargo::rustc-env=BUILT_FROM_COMMIT={commit}");
    for name in ["HEAD", "logs/HEAD"] {
        // Cargo treats a missing file as changed in every build.
        if let Some(path) = rev_parse(&["--git-path", name]).filter(|it| Path::new(it).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
}

fn main() {
    println!("cargo::rerun-if-env-changed=LINK_QUORATE_WITHOUT_PIE");
    let is_development = var("LINK_QUORATE_WITHOUT_PIE").is_ok();
    if !is_development {
        record_commit();
    }
    if !var("CARGO_CFG_TARGET_ENV").is_ok_and(|name| name == "gnu") {
        return;
    }
    if is_development {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    if try_linking(FOLD_CODE) == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLD_CODE}");
        if is_development {
            let root = var("CARGO_MANIFEST_DIR").unwrap_or_default();
            println!("cargo::rerun-if-changed=config/cold-code.ld");
            println!("cargo::rustc-link-arg-bins=-T{root}/config/cold-code.ld");
        }
    }
}
