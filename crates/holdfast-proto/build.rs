//! Generates code from every file under `proto/`, without `protoc`.
//!
//! Paths are relative to the package, where cargo runs this program: checkouts that share a target directory share it
//! too.

use std::path::{Path, PathBuf};

const ROOT: &str = "../../proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new(ROOT);
    println!("cargo:rerun-if-changed={}", root.display());
    let mut files = Vec::new();
    for folder in [
        "dbplugin",
        "envoy",
        "holdfast/peer/v1",
        "holdfast/v1",
        "secrets_store",
    ] {
        collect(&root.join(folder), &mut files)?;
    }
    files.sort();
    let public = root.join("holdfast/v1");
    let reflected = protox::Compiler::new([root])?
        .include_source_info(true)
        .open_files(files.iter().filter(|file| file.starts_with(&public)))?
        .encode_file_descriptor_set();
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("holdfast.v1.bin"), reflected)?;
    let descriptors = protox::compile(&files, [root])?;
    tonic_prost_build::configure()
        .bytes(".holdfast.peer.v1")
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
        ])
        .compile_fds(descriptors)?;
    Ok(())
}

/// Adds the `.proto` files directly inside `folder`.
fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    println!("cargo:rerun-if-changed={}", folder.display());
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ext| ext == "proto") {
            println!("cargo:rerun-if-changed={}", path.display());
            files.push(path);
        }
    }
    Ok(())
}
