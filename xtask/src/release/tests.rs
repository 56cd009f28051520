//! Releases temporary repositories with throwaway keys.

use anyhow::bail;
use tempfile::TempDir;

use super::*;
use crate::child::capture;

const SET_UP: &str = r#"
    ssh-keygen -q -t ed25519 -N '' -f ../key
    git init -q; git config user.name test; git config user.email test@example.com; git config tag.gpgSign false
    mkdir -p cluster-config/helm
    printf 'version: 1.2.3\nappVersion: 1.2.3\n' >cluster-config/helm/Chart.yaml
    echo 'holdfast:1.2.3 holdfast_1.2.3_amd64.deb' >README.md
    echo '## 1.2.3' >CHANGELOG.md
    echo 'version = "1.2.3-dev"' >Cargo.toml
    git add .; git commit -m start
    sed -i s/-dev// Cargo.toml; git commit -am release"#;

fn shell(directory: &Path, script: &str) -> Result<String> {
    let mut sh = Command::new("/bin/sh");
    sh.env_clear().env("PATH", "/usr/bin:/bin");
    capture(sh.current_dir(directory).args(["-ec", script]))
}

/// A commit that can be released, and the signature of an abandoned attempt.
fn releasable() -> Option<(TempDir, Release)> {
    holdfast_skip::are_installed(&["/usr/bin/git", "/usr/bin/ssh-keygen"]).then(|| {
        let home = TempDir::new().unwrap();
        let release = Release {
            root: home.path().join("clone"),
            version: "1.2.3",
            key: home.path().join("key"),
            out: home.path().join("out"),
        };
        shell(home.path(), &format!("mkdir clone; cd clone{SET_UP}")).unwrap();
        write(&release.out.join(SIGNATURE), "stale").unwrap();
        (home, release)
    })
}

fn package(out: &Path) -> Result<String> {
    shell(out, "echo code >package; sha256sum package >SHA256SUMS")
}

fn assert_fails(release: &Release, expected: &str, build: impl FnOnce(&Path) -> Result<String>) {
    let error = format!("{:#}", release.make(build).unwrap_err());
    assert!(error.contains(expected), "no `{expected}` in: {error}");
    let left = shell(&release.root, "git tag; find .. -name '*.sig'").unwrap();
    assert_eq!(left, "", "after: {error}");
}

#[test]
fn release_is_tagged_once_and_verifies_as_documented() {
    let Some((_home, release)) = releasable() else {
        return;
    };
    release.make(package).unwrap();
    assert_eq!(git(&release.root, &["describe"]).unwrap(), "v1.2.3");
    let again = release.make(package).unwrap_err();
    assert!(again.to_string().contains("v1.2.3 exists"), "{again}");

    let mut blocks = include_str!("../../../RELEASING.md").split("```");
    let block = blocks.find(|block| block.contains("-Y verify")).unwrap();
    let verify = block.strip_prefix("sh").unwrap();
    shell(&release.out, "cp ../key.pub release-key.pub").unwrap();
    shell(&release.out, verify).unwrap();
    for forgery in ["echo other >package", "sha256sum package >SHA256SUMS"] {
        shell(&release.out, forgery).unwrap();
        shell(&release.out, verify).unwrap_err();
    }
}

#[test]
fn development_version_is_refused() {
    let Some((_home, mut release)) = releasable() else {
        return;
    };
    release.version = "1.2.3-dev";
    assert_fails(&release, "development version", |_| bail!("built"));
}

#[test]
fn mistakes_are_refused_before_the_build() {
    for (mistake, expected) in [
        ("touch new", "has changes"),
        ("sed -i s/3/30/ CHANGELOG.md", "CHANGELOG.md"),
        ("sed -i '1i## Unreleased' CHANGELOG.md", "CHANGELOG.md"),
        ("sed -i 2s/3/2/ cluster-config/helm/*", "Chart.yaml:2"),
        ("sed -i s/3_/3-dev_/ README.md", "README.md:1"),
        ("git commit --allow-empty -m fix", "already names commit"),
        ("git config user.name ''", "cannot create a tag"),
        ("echo damaged >../key", "cannot sign"),
        ("echo damaged >../key.pub", "cannot sign"),
    ] {
        let Some((_home, release)) = releasable() else {
            return;
        };
        let amend = "git -c user.name=test commit -a --amend --allow-empty --no-edit";
        shell(&release.root, &format!("{mistake}; {amend}")).unwrap();
        assert_fails(&release, expected, |_| bail!("built"));
    }
}

#[test]
fn late_failure_leaves_no_signature_or_tag() {
    for (event, expected) in [
        ("echo a check failed >&2; false", "a check failed"),
        ("echo edit >>README.md", "has changes"),
        ("git commit --allow-empty -m fix", "HEAD has moved"),
        ("rm ../key", "cannot sign"),
        ("touch .git/refs/tags/v1.2.3.lock", "v1.2.3.lock"),
    ] {
        let Some((_home, release)) = releasable() else {
            return;
        };
        assert_fails(&release, expected, |out| {
            package(out).and_then(|_| shell(&release.root, event))
        });
    }
}
