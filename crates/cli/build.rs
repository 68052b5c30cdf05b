//! Build settings that must survive `cargo install`, which reads neither the workspace's profile
//! nor its `.cargo/config.toml` when it installs from a registry.

use std::path::PathBuf;
use std::{env, fs};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|found| found == value);
    let is_linux = is("CARGO_CFG_TARGET_OS", "linux");

    // The benchmarks run this script too, from another folder.
    let source = PathBuf::from(env::var("OUT_DIR")?).join("allocator.c");
    fs::write(&source, include_str!("allocator.c"))?;

    let mut allocator = cc::Build::new();
    if is_linux && is("CARGO_CFG_TARGET_ENV", "gnu") && is("CARGO_FEATURE_JEMALLOC", "1") {
        allocator.define("REPLACES_MALLOC", None);
    }

    // jemalloc and glibc have definitions of their own, so the linker would not pull these from a library.
    for object in allocator.file(source).try_compile_intermediates()? {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }

    if is("PROFILE", "release") && is("DEBUG", "false") && is_linux {
        println!("cargo::rustc-link-arg-bins=-Wl,--strip-all");
    }

    // Without any such line, Cargo reruns this script whenever a file of the package changes.
    println!("cargo::rerun-if-env-changed=CC");
    Ok(())
}
