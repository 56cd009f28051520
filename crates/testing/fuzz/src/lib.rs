//! Fuzz targets of the parsers that Holdfast implements itself.
//!
//! Each target takes any bytes, and panics if a parser panics or breaks an invariant. The tests of this crate run the
//! targets on mutated samples with a fixed seed; the package in `fuzz/` runs them with libFuzzer. Targets of private
//! parsers are in their crates, behind the feature `fuzzing`.

mod binary;
mod files;
#[cfg(test)]
mod properties;
mod samples;
mod text;

/// A parser with its invariants.
pub struct Target {
    /// Selects the target for libFuzzer.
    pub name: &'static str,
    /// Checks one input.
    pub run: fn(&[u8]),
    /// Valid inputs to start from.
    pub samples: fn() -> Vec<Vec<u8>>,
}

const fn target(name: &'static str, run: fn(&[u8]), samples: fn() -> Vec<Vec<u8>>) -> Target {
    Target { name, run, samples }
}

/// All targets.
pub static TARGETS: [Target; 19] = [
    target("hcl", text::hcl, samples::hcl),
    target("policy", text::policy, samples::policies),
    target("template", holdfast_engines::fuzz::template, samples::templates),
    target("ldif", holdfast_engines::fuzz::ldif, samples::ldif),
    target("path", text::path, samples::paths),
    target("der", binary::der, samples::der),
    target("snapshot", binary::snapshot, samples::snapshots),
    target("segment", binary::segment, samples::segments),
    target("vault-snapshot", holdfast_migrate::fuzz::snapshot, holdfast_migrate::fuzz::samples),
    target("peer", binary::peer, samples::peer),
    target("postgres", holdfast_agent::fuzz::postgres, samples::postgres),
    target("mysql", holdfast_agent::fuzz::mysql, samples::mysql),
    target("vault-policy", holdfast_migrate::fuzz::policy, samples::vault_policies),
    target("vault-config", files::vault_config, samples::vault_config),
    target("gameday", holdfast_gameday::fuzz::plan, holdfast_gameday::fuzz::samples),
    target("holder", files::holder, samples::holders),
    target("go-template", files::go_template, samples::go_templates),
    target("text-file", files::text_file, samples::text_files),
    target("mask", files::mask, samples::output),
];
