//! Makes the container image: one layer with the binary and a few unpacked Debian packages (`install.sh image`).

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{Dist, VERSION, read, write};
use crate::install::install;

/// The user and the group of the container, as in `cluster-config/kubernetes`.
const USER: u32 = 10001;
/// Belongs to the user, so that a new volume at this place does too.
const DATA: &str = "./var/lib/holdfast";
const ENTRY_POINT: &str = "holdfast-entrypoint";
const PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Files of the packages that no program in the image reads. The licenses stay.
const UNUSED: [&str; 6] = [
    "./usr/lib/*/gconv",
    "./usr/share/doc/*/*.gz",
    "./usr/share/initramfs-tools",
    "./usr/share/lintian",
    "./usr/share/locale",
    "./usr/share/man",
];
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";

pub(super) fn make(dist: &mut Dist<'_>, tree: &Path, tag: &str) -> Result<()> {
    let root = dist.work.join("image");
    add_packages(dist, &root)?;
    add_certificates(&root)?;
    for part in ["bin", "share/doc"] {
        dist.link_tree(&tree.join(part), &root.join("usr/local").join(part))?;
    }
    let bin = root.join("usr/local/bin");
    symlink("holdfast", bin.join("vault"))?;
    write(&bin.join(ENTRY_POINT), include_str!("entrypoint.sh"))?;
    fs::set_permissions(bin.join(ENTRY_POINT), fs::Permissions::from_mode(0o755))?;
    // `holdfast login` stores its token in the home directory, which must not be the data directory.
    let user = format!("holdfast:x:{USER}:{USER}::/tmp:/bin/sh");
    let users = format!("root:x:0:0::/:/bin/sh\n{user}\n");
    write(&root.join("etc/passwd"), &users)?;
    let groups = format!("root:x:0:\nholdfast:x:{USER}:\n");
    write(&root.join("etc/group"), &groups)?;

    let mut tar = dist.tar(0);
    tar.args(UNUSED.map(|pattern| format!("--exclude={pattern}")));
    dist.run(tar.args(["-cf", "layer", "-C", "image", "."]))?;
    fs::create_dir(root.join(DATA))?;
    dist.run(dist.tar(USER).args(["-rf", "layer", "-C", "image", DATA]))?;
    archives(dist, tag)
}

fn add_packages(dist: &mut Dist<'_>, root: &Path) -> Result<()> {
    let downloads = install(dist.places, "image", dist.progress)?;
    let mut packages = Vec::new();
    for entry in fs::read_dir(downloads)? {
        packages.push(entry?.path());
    }
    packages.sort();
    for package in &packages {
        dist.run(Command::new("dpkg-deb").arg("-x").args([package, root]))?;
        // Vulnerability scanners read the versions here.
        let control = dist.run(Command::new("dpkg-deb").arg("-f").arg(package))?;
        let file = package.file_name().unwrap_or_default().to_string_lossy();
        let name = file.split('_').next().unwrap_or_default();
        write(&root.join("var/lib/dpkg/status.d").join(name), &control)?;
    }
    let applets = dist.run(Command::new(root.join("bin/busybox")).arg("--list-full"))?;
    for applet in applets.lines().map(|applet| root.join(applet)) {
        if !applet.is_symlink() && !applet.exists() {
            symlink("/bin/busybox", applet)?;
        }
    }
    Ok(())
}

/// Writes the bundle of the package's CAs. That of this machine can also contain CAs that only its owner trusts.
fn add_certificates(root: &Path) -> Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root.join("usr/share/ca-certificates/mozilla"))? {
        files.push(entry?.path());
    }
    ensure!(!files.is_empty(), "ca-certificates has no certificates");
    files.sort();
    let mut bundle = String::new();
    for file in files {
        bundle.extend([read(&file)?.trim_end(), "\n"]);
    }
    write(&root.join("etc/ssl/certs/ca-certificates.crt"), &bundle)
}

/// Writes the image in two formats. containerd, which kind and Docker use, completes a name without a registry only in
/// Docker's format, and finds no image under an incomplete name.
fn archives(dist: &mut Dist<'_>, tag: &str) -> Result<()> {
    let name = format!("holdfast:{tag}");
    let architecture = dist.names.architecture;
    let uncompressed = sha256(dist, "layer")?;
    dist.run(Command::new("gzip").args([&format!("-n{}", dist.level), "layer"]))?;
    let layer_type = "application/vnd.oci.image.layer.v1.tar+gzip";
    let (layer, layer_file) = blob(dist, "layer.gz", layer_type)?;

    let config = json!({
        "created": dist.commit.time,
        "architecture": architecture,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": [PATH],
            "Entrypoint": [ENTRY_POINT],
            "ExposedPorts": { "8200/tcp": {}, "8201/udp": {} },
            "Labels": {
                "org.opencontainers.image.title": "Holdfast",
                "org.opencontainers.image.version": VERSION,
                "org.opencontainers.image.revision": dist.commit.hash,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{uncompressed}")] },
        "history": [{ "created": dist.commit.time, "created_by": "cargo xtask dist" }],
    });
    write(&dist.work.join("config"), &config.to_string())?;
    let (config, config_file) = blob(dist, "config", "application/vnd.oci.image.config.v1+json")?;

    let docker = json!([{ "Config": config_file, "RepoTags": [name], "Layers": [layer_file] }]);
    write(&dist.work.join("manifest.json"), &docker.to_string())?;
    let mut tar = dist.tar(0);
    tar.arg("-cf").arg(dist.out.join(&dist.names.docker));
    dist.run(tar.args(["manifest.json", "blobs"]))?;

    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST_TYPE,
        "config": config,
        "layers": [layer],
    });
    write(&dist.work.join("manifest"), &manifest.to_string())?;
    let (mut manifest, _) = blob(dist, "manifest", MANIFEST_TYPE)?;
    manifest["platform"] = json!({ "architecture": architecture, "os": "linux" });
    manifest["annotations"] = json!({ "org.opencontainers.image.ref.name": name });
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": [manifest],
    });
    write(&dist.work.join("index.json"), &index.to_string())?;
    let layout = json!({ "imageLayoutVersion": "1.0.0" });
    write(&dist.work.join("oci-layout"), &layout.to_string())?;
    let mut tar = dist.tar(0);
    tar.arg("-cf").arg(dist.out.join(&dist.names.oci));
    dist.run(tar.args(["oci-layout", "index.json", "blobs"]))?;
    Ok(())
}

/// Moves a file to the blobs. Returns its descriptor and its new name.
fn blob(dist: &mut Dist<'_>, file: &str, media_type: &str) -> Result<(Value, String)> {
    let digest = sha256(dist, file)?;
    let size = fs::metadata(dist.work.join(file))?.len();
    let name = format!("blobs/sha256/{digest}");
    fs::create_dir_all(dist.work.join("blobs/sha256"))?;
    fs::rename(dist.work.join(file), dist.work.join(&name))?;
    let digest = format!("sha256:{digest}");
    let descriptor = json!({ "mediaType": media_type, "digest": digest, "size": size });
    Ok((descriptor, name))
}

fn sha256(dist: &mut Dist<'_>, file: &str) -> Result<String> {
    let line = dist.run(Command::new("sha256sum").arg(file))?;
    let (digest, _) = line.split_once(' ').context("sha256sum printed no sum")?;
    Ok(digest.to_owned())
}
