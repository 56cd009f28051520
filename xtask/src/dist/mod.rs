//! `cargo xtask dist`: makes a tarball, a Debian package, a container image, an SBOM and their checksums.
//!
//! Invariant: the same binary, commit and Debian packages give the same bytes, whoever runs it, wherever and whenever.

mod deb;
mod dependencies;
mod image;
pub(crate) mod verify;

use std::env;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::Mode;

use crate::args::Args;
use crate::child::Progress;
use crate::install::install;
use crate::places::Places;
use crate::{cargo, laptops};
use dependencies::Dependencies;

/// Time limit for each program. Compressing the binary takes longest.
const LIMIT: Duration = Duration::from_mins(10);
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
pub(crate) const CHECKSUMS: &str = "SHA256SUMS";
/// The unit, below `/usr` or `/usr/local`.
const UNIT: &str = "lib/systemd/system/holdfast.service";
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/holdfast"),
    ("fish", "share/fish/vendor_completions.d/holdfast.fish"),
    ("zsh", "share/zsh/site-functions/_holdfast"),
];

/// The system that the artifacts are for. Only Linux has the server; the others get an archive with the CLI.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum System {
    Linux,
    MacOs,
    Windows,
}

impl System {
    /// Checks what can be seen without running the program: how its file begins, and that it contains this version.
    fn check_program(self, binary: &Path) -> Result<()> {
        let (start, name): (&[u8], _) = match self {
            Self::Linux => (b"\x7fELF", "Linux"),
            Self::MacOs => (b"\xcf\xfa\xed\xfe\x0c\0\0\x01", laptops::MACOS),
            Self::Windows => (b"MZ", "Windows"),
        };
        let shown = binary.display();
        let bytes = fs::read(binary).with_context(|| format!("cannot read {shown}"))?;
        ensure!(
            bytes.starts_with(start)
                && bytes.windows(VERSION.len()).any(|it| it == VERSION.as_bytes()),
            "{shown} is not Holdfast {VERSION} for {name}; pass a binary of this commit"
        );
        Ok(())
    }
}

/// The names of the artifacts.
struct Names {
    /// As Debian and OCI name it.
    architecture: &'static str,
    /// The directory in the tarball.
    stem: String,
    tarball: String,
    deb: String,
    oci: String,
    docker: String,
    sbom: String,
}

impl Names {
    fn new() -> Result<Self> {
        let architecture = match env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => bail!("there are no packages for the architecture {other}"),
        };
        let stem = format!("holdfast_{VERSION}_{architecture}");
        Ok(Self {
            architecture,
            tarball: format!("{stem}.tar.gz"),
            deb: format!("{stem}.deb"),
            oci: format!("{stem}.oci.tar"),
            docker: format!("{stem}.docker.tar"),
            sbom: format!("{stem}.cdx.json"),
            stem,
        })
    }
}

/// The commit that is checked out.
struct Commit {
    hash: String,
    /// Seconds since 1970. All files get this time.
    epoch: String,
    /// The same time in RFC 3339.
    time: String,
}

impl Commit {
    fn read(places: &Places, progress: &mut Progress) -> Result<Self> {
        let mut git = Command::new("git");
        git.args(["log", "-1", "--no-show-signature", "--format=%H %ct %cd"])
            .arg("--date=format-local:%Y-%m-%dT%H:%M:%SZ")
            .env("TZ", "UTC")
            .current_dir(&places.root);
        let line = progress.output("dist", LIMIT, &mut git)?;
        let [hash, epoch, time] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            bail!("git log printed {line:?} instead of a commit");
        };
        Ok(Self { hash: hash.to_owned(), epoch: epoch.to_owned(), time: time.to_owned() })
    }
}

/// One run of the packaging.
struct Dist<'a> {
    places: &'a Places,
    progress: &'a mut Progress,
    names: Names,
    commit: Commit,
    /// gzip's level.
    level: u8,
    out: &'a Path,
    /// For intermediate files. Programs run in it.
    work: PathBuf,
}

pub(crate) fn run(places: &Places, mut args: Args) -> Result<()> {
    if let Some(artifact) = args.value::<String>(verify::ISOLATED)? {
        return verify::isolated(&artifact);
    }
    let binary: Option<PathBuf> = args.value("--binary")?;
    let (fast, verify) = (args.flag("--fast"), args.flag("--verify"));
    let (system, name) = match (args.flag("--macos"), args.flag("--windows")) {
        (false, false) => (System::Linux, "dist"),
        (true, false) => (System::MacOs, "dist-macos"),
        (false, true) => (System::Windows, "dist-windows"),
        (true, true) => bail!("pass either `--macos` or `--windows`"),
    };
    args.finish()?;
    ensure!(!verify || system == System::Linux, "`--verify` is only for Linux");
    ensure!(!verify || is_root(), "`--verify` needs root, for chroot");
    let binary = match (binary, system) {
        (Some(binary), _) => binary,
        (None, System::Linux) => cargo::build_for_others(places)?,
        (None, System::Windows) => laptops::build_for_windows(places, cargo::Profile::Release)?,
        (None, System::MacOs) => bail!(
            "linking for macOS needs a Mac; run `cargo build --locked --release -p holdfast-cli` on one, and pass the \
             program with `--binary`"
        ),
    };
    let out = places.target.join(name);
    let mut progress = Progress::start(places, "dist");
    let mut result = make(places, &mut progress, &binary, &out, fast, system);
    if verify {
        result = result.and_then(|()| verify::all(places, &mut progress, &out));
    }
    progress.end(result.is_ok(), "");
    result?;
    println!("{}", out.display());
    Ok(())
}

/// Packages the tests' binary and tries the artifacts. Returns a note for the summary.
pub(crate) fn ci(places: &Places, binary: &Path, progress: &mut Progress) -> Result<String> {
    let out = places.target.join("dist-ci");
    make(places, progress, binary, &out, true, System::Linux)?;
    let note = if is_root() || env::var_os("CI").is_some() {
        verify::all(places, progress, &out)?;
        ""
    } else {
        "built, but not installed: that needs root"
    };
    fs::remove_dir_all(out)?;
    Ok(note.to_owned())
}

/// Makes the image `holdfast:TAG` for the tests with pods, without its documents. Returns the archive.
pub(crate) fn test_image(
    places: &Places,
    progress: &mut Progress,
    binary: &Path,
    tag: &str,
) -> Result<String> {
    let out = &places.target.join(format!("image-{tag}"));
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    if out.exists() {
        fs::remove_dir_all(out)?;
    }
    let (names, commit) = (Names::new()?, Commit::read(places, progress)?);
    let mut dist = Dist { places, progress, names, commit, level: 1, out, work: out.join("work") };
    let tree = dist.work.join("tree");
    ["bin", "share/doc"].iter().try_for_each(|part| fs::create_dir_all(tree.join(part)))?;
    dist.run(Command::new("strip").arg("-o").arg(tree.join("bin/holdfast")).arg(binary))?;
    image::make(&mut dist, &tree, tag)?;
    fs::remove_dir_all(&dist.work)?;
    Ok(out.join(&dist.names.docker).to_string_lossy().into_owned())
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Replaces the directory `out` with one that has all artifacts.
pub(crate) fn make(
    places: &Places,
    progress: &mut Progress,
    binary: &Path,
    out: &Path,
    fast: bool,
    system: System,
) -> Result<()> {
    let binary =
        fs::canonicalize(binary).with_context(|| format!("cannot find {}", binary.display()))?;
    system.check_program(&binary)?;
    // The modes of directories must not depend on the user.
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    install(places, "packaging", progress)?;
    let dependencies = Dependencies::read(places, progress, system)?;
    let mut dist = Dist {
        names: Names::new()?,
        commit: Commit::read(places, progress)?,
        level: if fast { 1 } else { 6 },
        work: out.join("work"),
        places,
        progress,
        out,
    };
    if out.exists() {
        fs::remove_dir_all(out).with_context(|| format!("cannot remove {}", out.display()))?;
    }
    match system {
        System::Linux => {}
        System::MacOs => return dist.for_macos(&binary, &dependencies),
        System::Windows => return dist.for_windows(&binary, &dependencies),
    }
    let tree = dist.work.join(&dist.names.stem);
    fs::create_dir_all(tree.join("bin"))?;
    dist.add_program(&tree, &binary)?;
    let documents = tree.join("share/doc/holdfast");
    let settings = dist.source("packaging/holdfast.env")?;
    write(&documents.join("holdfast.env"), &settings)?;
    dist.add_documents(&documents, &dependencies)?;
    dist.tarball()?;
    deb::make(&mut dist, &tree)?;
    image::make(&mut dist, &tree, VERSION)?;
    fs::remove_dir_all(&dist.work)?;
    dist.checksums()
}

impl Dist<'_> {
    /// Runs a program that must succeed, and returns its output.
    fn run(&mut self, command: &mut Command) -> Result<String> {
        if command.get_current_dir().is_none() {
            command.current_dir(&self.work);
        }
        command.env("SOURCE_DATE_EPOCH", &self.commit.epoch);
        self.progress.output("dist", LIMIT, command)
    }

    /// A file of the repository.
    fn source(&self, name: &str) -> Result<String> {
        read(&self.places.root.join(name))
    }

    /// tar, with nothing in its archive that depends on this machine or this moment.
    fn tar(&self, owner: u32) -> Command {
        let mut tar = Command::new("tar");
        tar.args(["--format=gnu", "--sort=name", "--numeric-owner"])
            .args([format!("--owner={owner}"), format!("--group={owner}")])
            .arg(format!("--mtime=@{}", self.commit.epoch));
        tar
    }

    /// Makes `to` a directory with hard links to the files of `from`.
    fn link_tree(&mut self, from: &Path, to: &Path) -> Result<()> {
        fs::create_dir_all(to)?;
        let mut copy = Command::new("cp");
        self.run(copy.arg("-alT").args([from, to])).map(drop)
    }

    /// Adds the binary, the files that it generates, and its unit.
    fn add_program(&mut self, tree: &Path, binary: &Path) -> Result<()> {
        let program = tree.join("bin/holdfast");
        // The symbols stay, for backtraces and profilers.
        let mut strip = Command::new("strip");
        self.run(strip.args(["--strip-debug", "-o"]).args([&program, binary]))?;
        fs::set_permissions(&program, Permissions::from_mode(0o755))?;
        let version = self.run(Command::new(&program).arg("--version"))?;
        ensure!(
            version.split_whitespace().take(2).eq(["holdfast", VERSION]),
            "{} is not holdfast {VERSION}; pass a binary of this commit",
            binary.display()
        );
        for (shell, file) in COMPLETIONS {
            let script = self.run(Command::new(&program).args(["completion", shell]))?;
            write(&tree.join(file), &script)?;
        }
        let pages = tree.join("share/man/man1");
        self.run(Command::new(&program).args(["man", "--dir"]).arg(&pages))?;
        self.run(Command::new("gzip").arg("-9nr").arg(&pages))?;
        let unit = self
            .source("packaging/holdfast.service")?
            .replace("=/usr/bin/holdfast", "=/usr/local/bin/holdfast");
        write(&tree.join(UNIT), &unit)
    }

    fn add_documents(&mut self, documents: &Path, dependencies: &Dependencies) -> Result<()> {
        for (from, to) in [("LICENSE", "copyright"), ("CHANGELOG.md", "CHANGELOG.md")] {
            write(&documents.join(to), &self.source(from)?)?;
        }
        for earlier in fs::read_dir(self.places.root.join("changelog"))? {
            let name = format!("changelog/{}", earlier?.file_name().display());
            write(&documents.join(&name), &self.source(&name)?)?;
        }
        let licenses = dependencies.licenses()?;
        write(&documents.join("licenses-of-dependencies.txt"), &licenses)?;
        let mut rustc = Command::new("rustc");
        let sysroot = self.run(rustc.arg("--print=sysroot").current_dir(&self.places.root))?;
        let rust = read(&Path::new(sysroot.trim()).join("share/doc/rust/COPYRIGHT-library.html"))?;
        write(&documents.join("licenses-of-rust.html"), &rust)?;
        let sbom = format!("{:#}\n", dependencies.sbom(&self.commit.time));
        write(&documents.join("sbom.cdx.json"), &sbom)?;
        write(&self.out.join(&self.names.sbom), &sbom)
    }

    /// Makes a ZIP archive with the CLI, under the name that the manual uses.
    fn for_windows(&mut self, binary: &Path, dependencies: &Dependencies) -> Result<()> {
        const PACK: &str = r#"x86_64-w64-mingw32-objcopy --strip-debug -I pei-x86-64 "$1" holdfast.exe &&
            chmod 755 holdfast.exe && find . -exec touch -d "@$SOURCE_DATE_EPOCH" {} + &&
            find * -type f | sort | zip -qX "$2" "$3" -@"#;
        install(self.places, "mingw", self.progress)?;
        let stem = format!("holdfast_{VERSION}_windows_amd64");
        self.names.sbom = format!("{stem}.cdx.json");
        self.add_documents(&self.work.clone(), dependencies)?;
        let mut pack = Command::new("sh");
        pack.args(["-c", PACK, "sh"]).arg(binary);
        pack.args([format!("-{}", self.level), format!("../{stem}.zip")]);
        self.run(pack.env("TZ", "UTC").env("LC_ALL", "C"))?;
        fs::remove_dir_all(&self.work)?;
        self.checksums()
    }

    /// Makes a tarball with the CLI, under the name that the manual uses.
    fn for_macos(&mut self, binary: &Path, dependencies: &Dependencies) -> Result<()> {
        let stem = format!("holdfast_{VERSION}_macos_arm64");
        let tree = self.work.join(&stem);
        self.names.sbom = format!("{stem}.cdx.json");
        self.names.tarball = format!("{stem}.tar.gz");
        self.names.stem = stem;
        self.add_documents(&tree, dependencies)?;
        fs::copy(binary, tree.join("holdfast"))?;
        fs::set_permissions(tree.join("holdfast"), Permissions::from_mode(0o755))?;
        self.tarball()?;
        fs::remove_dir_all(&self.work)?;
        self.checksums()
    }

    fn tarball(&mut self) -> Result<()> {
        let mut tar = self.tar(0);
        tar.arg(format!("--use-compress-program=gzip -n{}", self.level))
            .arg("-cf")
            .arg(self.out.join(&self.names.tarball))
            .arg(&self.names.stem);
        self.run(&mut tar).map(drop)
    }

    fn checksums(&mut self) -> Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(self.out)? {
            files.push(entry?.file_name());
        }
        files.sort();
        let sums = self.run(Command::new("sha256sum").args(files).current_dir(self.out))?;
        write(&self.out.join(CHECKSUMS), &sums)
    }
}

pub(crate) fn read(file: &Path) -> Result<String> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    // Some licenses are in Latin-1.
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Writes a file, and creates its directory.
pub(crate) fn write(file: &Path, text: &str) -> Result<()> {
    let folder = file.parent().map_or(Ok(()), fs::create_dir_all);
    let written = folder.and_then(|()| fs::write(file, text));
    written.with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_of_another_system_or_version_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, format!("MZ {VERSION}")).unwrap();
        System::Windows.check_program(file.path()).unwrap();
        assert!(System::MacOs.check_program(file.path()).is_err());
        fs::write(&file, "MZ 0.1.0").unwrap();
        assert!(System::Windows.check_program(file.path()).is_err());
    }
}
