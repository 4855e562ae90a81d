//! Compiles `relay/program.rs` for the target, so that the crate can embed it. The output is empty for targets that the
//! relay does not support.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=relay/program.rs");
    println!("cargo::rerun-if-changed=relay/program_attributes.rs");
    println!("cargo::rerun-if-changed=relay/protocol.rs");
    let program = PathBuf::from(env::var("OUT_DIR")?).join("relay");
    std::fs::write(&program, [])?;
    let is_supported = env::var("CARGO_CFG_TARGET_OS")? == "linux"
        && matches!(env::var("CARGO_CFG_TARGET_ARCH")?.as_str(), "x86_64" | "aarch64");
    if !is_supported {
        return Ok(());
    }
    let linked = compiler()?.arg("-o").arg(&program).output()?;
    if linked.status.success() {
        return Ok(());
    }
    // `cargo check` for another target works without a linker, so this script must do so, too. A package must be whole.
    let is_cross = env::var("TARGET")? != env::var("HOST")?;
    let is_debug = env::var("PROFILE")? == "debug";
    if is_cross
        && is_debug
        && compiler()?.args(["--emit=obj", "-o"]).arg(program.with_extension("o")).status()?.success()
    {
        println!("cargo::warning=no linker for the target: this build cannot inject faults between services");
        return Ok(std::fs::write(&program, [])?);
    }
    eprintln!("{}", String::from_utf8_lossy(&linked.stderr));
    Err("relay/program.rs does not compile".into())
}

/// The flags of the build are left out: with coverage or sanitizers, the program would need a C library.
fn compiler() -> Result<Command, env::VarError> {
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.args(["relay/program.rs", "--edition=2024", "--target", &env::var("TARGET")?]);
    rustc.args(["-Copt-level=s", "-Clto", "-Cpanic=abort", "-Cstrip=symbols", "-Crelocation-model=static"]);
    rustc.arg("-Clink-args=-nostartfiles -nostdlib -static");
    if env::var("CARGO_CFG_TARGET_ENV")? == "musl" {
        rustc.arg("-Clink-self-contained=no");
    }
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    Ok(rustc)
}
