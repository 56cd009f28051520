//! Generates `src/generated` from the files under `proto/`, without `protoc`.
//!
//! The result is in the repository, so that a build of Holdfast does not compile the generators.

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = "../../../proto";
const GENERATED: &str = "src/generated";

#[test]
fn generated_reference_is_current() -> Result<(), Box<dyn Error>> {
    let out = tempfile::tempdir()?;
    generate(out.path())?;
    let (stored, current) = (Path::new(GENERATED), contents(out.path())?);
    if std::env::var("HOLDFAST_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        fs::remove_dir_all(stored)?;
        fs::create_dir(stored)?;
        generate(stored)?;
    }
    assert!(contents(stored)? == current, "{GENERATED} is stale; run `cargo xtask reference`");
    Ok(())
}

fn contents(folder: &Path) -> std::io::Result<BTreeMap<OsString, Vec<u8>>> {
    let read = |entry: fs::DirEntry| Ok((entry.file_name(), fs::read(entry.path())?));
    fs::read_dir(folder)?.map(|entry| read(entry?)).collect()
}

fn generate(out: &Path) -> Result<(), Box<dyn Error>> {
    let root = Path::new(ROOT);
    let mut files = Vec::new();
    for folder in
        ["backendplugin", "dbplugin", "envoy", "holdfast/peer/v1", "holdfast/v1", "secrets_store"]
    {
        collect(&root.join(folder), &mut files)?;
    }
    files.sort();
    let public = root.join("holdfast/v1");
    let reflected = protox::Compiler::new([root])?
        .include_source_info(true)
        .open_files(files.iter().filter(|file| file.starts_with(&public)))?
        .encode_file_descriptor_set();
    fs::write(out.join("holdfast.v1.bin"), reflected)?;
    let descriptors = protox::compile(&files, [root])?;
    tonic_prost_build::configure()
        .out_dir(out)
        .bytes(".holdfast.peer.v1")
        .btree_map(".backendplugin")
        .build_transport(false)
        // They contain secrets.
        .skip_debug([
            ".holdfast.v1.CallRequest",
            ".holdfast.v1.CallResponse",
            ".v1alpha1.File",
            ".v1alpha1.MountRequest",
            ".v1alpha1.MountResponse",
            ".envoy.service.secret.v3",
            ".dbplugin.v5",
            ".backendplugin",
        ])
        .compile_fds(descriptors)?;
    Ok(())
}

/// Adds the `.proto` files directly inside `folder`.
fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ext| ext == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
