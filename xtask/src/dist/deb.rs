//! Makes the Debian package from the tarball's files and those in `packaging/`.

use std::env::consts::ARCH;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::{Commit, Dist, UNIT, VERSION, write};

/// Files in `packaging/`, with their places in the package and their modes. Those in `etc/` are conffiles.
const FILES: [(&str, &str, u32); 5] = [
    ("holdfast.env", "etc/holdfast/holdfast.env", 0o600),
    ("deb/needrestart.conf", "etc/needrestart/conf.d/holdfast.conf", 0o644),
    ("deb/postinst", "DEBIAN/postinst", 0o755),
    ("deb/prerm", "DEBIAN/prerm", 0o755),
    ("deb/postrm", "DEBIAN/postrm", 0o755),
];

pub(super) fn make(dist: &mut Dist<'_>, tree: &Path) -> Result<()> {
    let root = dist.work.join("deb");
    let usr = root.join("usr");
    dist.link_tree(tree, &usr)?;
    // Debian's zsh looks for the completions of packages under another name.
    let zsh = usr.join("share/zsh");
    fs::rename(zsh.join("site-functions"), zsh.join("vendor-completions"))?;
    // It is a hard link to the tarball's unit.
    fs::remove_file(usr.join(UNIT))?;
    write(&usr.join(UNIT), &dist.source("packaging/holdfast.service")?)?;
    let mut conffiles = String::new();
    for (from, to, mode) in FILES {
        write(&root.join(to), &dist.source(&format!("packaging/{from}"))?)?;
        fs::set_permissions(root.join(to), Permissions::from_mode(mode))?;
        if to.starts_with("etc/") {
            conffiles.extend(["/", to, "\n"]);
        }
    }
    write(&root.join("DEBIAN/conffiles"), &conffiles)?;

    let mut find = Command::new("find");
    find.args(["usr", "-type", "f"]).current_dir(&root);
    let files = dist.run(&mut find)?;
    let mut files: Vec<&str> = files.lines().collect();
    files.sort_unstable();
    let sums = dist.run(Command::new("md5sum").args(&files).current_dir(&root))?;
    write(&root.join("DEBIAN/md5sums"), &sums)?;
    let mut kibibytes = 0;
    for file in files {
        kibibytes += fs::metadata(root.join(file))?.len().div_ceil(1024);
    }

    let control = dist
        .source("packaging/deb/control")?
        .replace("@VERSION@", &version(&dist.commit))
        .replace("@ARCHITECTURE@", dist.names.architecture)
        .replace("@SIZE@", &kibibytes.to_string())
        .replace("@LIBRARIES@", &libraries(dist, &usr.join("bin/holdfast"))?);
    write(&root.join("DEBIAN/control"), &control)?;
    let mut build = Command::new("dpkg-deb");
    build
        .args(["--root-owner-group", "-Zgzip", &format!("-z{}", dist.level)])
        .arg("--build")
        .args([root, dist.out.join(&dist.names.deb)]);
    dist.run(&mut build).map(drop)
}

/// Many commits have the same version in `Cargo.toml`. apt must see a later one as an upgrade.
fn version(commit: &Commit) -> String {
    let time: String = commit.time.chars().filter(char::is_ascii_digit).collect();
    let version = VERSION.replace('-', "~");
    format!("{version}+git{time}.{:.8}", commit.hash)
}

/// The packages with the shared libraries that the binary needs, and their oldest versions that will do.
fn libraries(dist: &mut Dist<'_>, binary: &Path) -> Result<String> {
    // dpkg-shlibdeps runs only in a source package.
    write(&dist.work.join("debian/control"), "Source: holdfast\n")?;
    // A compiler from outside Debian brings its own copies of the runtime libraries, which belong to no package.
    let own = ["/usr/lib", "/lib"].map(|dir| format!("-l{dir}/{ARCH}-linux-gnu"));
    let output = dist.run(Command::new("dpkg-shlibdeps").arg("-O").args(own).arg(binary))?;
    let list = output.trim().strip_prefix("shlibs:Depends=");
    Ok(list.context("dpkg-shlibdeps found no library")?.to_owned())
}
