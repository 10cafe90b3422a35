//! Build script that links the development binary at a fixed address, if `config/quick.toml` requests it.
//!
//! That binary has several megabytes of relocations, which every node and every command would read
//! and apply at startup. Release binaries remain position-independent. `rustflags` cannot replace
//! this script, because those flags also apply to procedural macros, which are shared libraries.

fn main() {
    println!("cargo::rerun-if-env-changed=LINK_QUORATE_WITHOUT_PIE");
    let is_glibc = std::env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|name| name == "gnu");
    if is_glibc && std::env::var_os("LINK_QUORATE_WITHOUT_PIE").is_some() {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
