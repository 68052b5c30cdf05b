//! Build settings that must survive `cargo install`, which reads neither the workspace's profile
//! nor its `.cargo/config.toml` when it installs from a registry.

use std::path::PathBuf;
use std::{env, fs};

/// Share one arena, and return unused pages after one second instead of ten: the relay's memory
/// bound depends on both.
/// Written in C because exporting a symbol from Rust takes `unsafe`.
const JEMALLOC_SETTINGS: &str =
    r#"const char *_rjem_malloc_conf = "dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:1";"#;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let source = PathBuf::from(env::var("OUT_DIR")?).join("jemalloc_settings.c");
    fs::write(&source, JEMALLOC_SETTINGS)?;
    // jemalloc has a weak definition of its own, so the linker would not pull this one in.
    cc::Build::new()
        .file(source)
        .link_lib_modifier("+whole-archive")
        .try_compile("jemalloc_settings")?;

    let is = |name: &str, value: &str| env::var(name).is_ok_and(|found| found == value);
    if is("PROFILE", "release") && is("DEBUG", "false") && is("CARGO_CFG_TARGET_OS", "linux") {
        println!("cargo::rustc-link-arg-bins=-Wl,--strip-all");
    }
    // Without any such line, Cargo reruns this script whenever a file of the package changes.
    println!("cargo::rerun-if-env-changed=CC");
    Ok(())
}
