//! Links a release build with `dist/idle-code.ld`, which places the functions of an idle daemon next to each other. The kernel maps code
//! in blocks of 64 kB, so scattered functions would keep most of the executable resident. docs/testing.md describes the script.

use std::env;

const SCRIPT: &str = "dist/idle-code.ld";
const OPT_OUT: &str = "PGFO_NO_LINKER_SCRIPT";

fn main() {
    println!("cargo::rerun-if-changed={SCRIPT}");
    println!("cargo::rerun-if-env-changed={OPT_OUT}");
    let variable = |name| env::var(name).unwrap_or_default();
    // GNU ld and LLD accept the script, but gold and mold do not.
    let has_default_linker = variable("RUSTC_LINKER").is_empty()
        && !["-ld=", "ld-path", "linker="]
            .iter()
            .any(|flag| variable("CARGO_ENCODED_RUSTFLAGS").contains(flag));
    if variable("PROFILE") == "release" && has_default_linker && variable(OPT_OUT).is_empty() {
        println!("cargo::rustc-link-arg-bins=-T{}/{SCRIPT}", variable("CARGO_MANIFEST_DIR"));
    }
}
