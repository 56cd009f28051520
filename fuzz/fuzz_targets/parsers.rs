//! Runs the target that the variable `FUZZ_TARGET` names. One binary contains all targets, because linking is slow.
#![no_main]

use holdfast_fuzz::{TARGETS, Target};
use std::path::Path;
use std::sync::LazyLock;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
    let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
    let found = TARGETS.iter().find(|target| target.name == name);
    found.unwrap_or_else(|| panic!("set FUZZ_TARGET to one of {names:?}"))
});

/// Adds the target's samples to `corpus/TARGET` in the working directory.
fn write_samples() -> std::io::Result<()> {
    let corpus = Path::new("corpus").join(TARGET.name);
    std::fs::create_dir_all(&corpus)?;
    for (number, sample) in (TARGET.samples)().iter().enumerate() {
        std::fs::write(corpus.join(format!("sample-{number}")), sample)?;
    }
    Ok(())
}

libfuzzer_sys::fuzz_target!(
    init: write_samples().expect("cannot write the corpus"),
    |input: &[u8]| (TARGET.run)(input)
);
