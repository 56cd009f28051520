//! `prepare` and `server --check` find a bad folder, and name the file and line.

use super::site_with_backup;
use holdfast_tests::{FormingSite, files_below, printed};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

/// A file, a text in it or nothing for its end, the replacement, and a part of the error.
const FAULTS: &[(&str, &str, &str, &str)] = &[
    ("bootstrap.toml", "threshold = 2", "threshold = 4 # HERE", "must be from 2 to"),
    ("bootstrap.toml", "threshold = 2", "threshold = \"canary\" # HERE", "expected a number"),
    ("bootstrap.toml", "threshold = 2", "treshold = 2 # HERE", "unknown field"),
    ("bootstrap.toml", "threshold = 2", "threshold = canary # HERE", "quoted"),
    ("bootstrap.toml", "\"b=age1", "\"b=canary\", # HERE age1", "holders[1]"),
    ("bootstrap.toml", "name = \"prod\"", "name = \"<b>\" # HERE", "letters"),
    (
        "bootstrap.toml",
        "s3://backups/holdfast\"",
        "s3://backups/other\" # HERE",
        "no snapshot schedule",
    ),
    (
        "setup/secrets.hcl",
        "",
        "path \"sys/namespaces/a\" {}\nsecrets \"a/kv\" { type = \"kv\" } # HERE",
        "root namespace",
    ),
    ("bootstrap.toml", "", "[node] # HERE\nid = 7", "set by each node"),
    ("bootstrap.toml", "", "[log]\nlevle = \"canary\" # HERE", "unknown field"),
    ("bootstrap.toml", "", "[peer]\ntls_names = [\"*\"] # HERE", "wildcard"),
    (
        "bootstrap.toml",
        "",
        "[[seal]]\ntype = \"key-file\"\nname = \"a\"\npath = \"a\"\npin = \"canary\" # HERE",
        "unknown field",
    ),
    ("bootstrap.toml", "", "[bootstrap.join]\nmethod = \"userpass\" # HERE", "one of"),
    ("bootstrap.toml", "", "[bootstrap.join] # HERE\nmethod = \"kubernetes\"", "role"),
    ("setup/secrets.hcl", "", "secrets \"a\" { type = \"kv3\" } # HERE", "no type kv3"),
    ("setup/secrets.hcl", "", "path \"secret/config\" { max = 1 } # HERE", "no field max"),
    ("setup/secrets.hcl", "", "path \"other/config\" {} # HERE", "not an API path"),
    (
        "setup/secrets.hcl",
        "",
        "path \"auth/userpass/users/b\" { password = \"canary\" } # HERE",
        "is secret",
    ),
    (
        "setup/secrets.hcl",
        "",
        "path \"auth/userpass/users/b\" { password = { env = \"HOME\" } } # HERE",
        "setup_variables",
    ),
    (
        "setup/secrets.hcl",
        "",
        "path \"auth/userpass/users/b\" { password = { file = \"../bootstrap.key\" } } # HERE",
        "outside",
    ),
    (
        "setup/policies/admin.hcl",
        "",
        "path \"a\" { capabilities = [\"red\"] } # HERE",
        "a capability",
    ),
];

fn check(site: &FormingSite) -> Result<String, String> {
    let output = site.machines[1].server().arg("--check").output().unwrap();
    if output.status.success() { Ok(printed(&output)) } else { Err(printed(&output)) }
}

#[tokio::test]
async fn faults_of_a_folder_name_their_line() {
    let (site, _bucket) = site_with_backup().await;
    check(&site).unwrap();
    let second = format!("address = \"{}\"", site.machines[1].address);
    let twice = format!("address = \"{}\" # HERE", site.machines[0].address);
    let of_addresses = [
        ("bootstrap.toml", second.as_str(), twice.as_str(), "listed twice"),
        ("bootstrap.toml", &second, "address = \"a b\" # HERE", "HOST:PORT"),
    ];
    for &(name, old, new, why) in FAULTS.iter().chain(&of_addresses) {
        let file = site.home().join("prod").join(name);
        let good = fs::read_to_string(&file).unwrap();
        let bad =
            if old.is_empty() { format!("{good}{new}\n") } else { good.replacen(old, new, 1) };
        let line = bad.lines().position(|line| line.contains("# HERE")).unwrap() + 1;
        fs::write(&file, bad).unwrap();
        for error in
            [site.attempt("cluster prepare prod").await, check(&site)].map(Result::unwrap_err)
        {
            let has_place = error.contains(name) && error.contains(&format!("line {line}"));
            assert!(
                has_place && error.contains(why) && !error.contains("canary"),
                "{new}: {error}"
            );
        }
        fs::write(&file, good).unwrap();
    }
}

#[tokio::test]
async fn check_finds_what_the_machine_lacks() {
    let site = FormingSite::prepare("").await;
    let key = site.home().join("prod/bootstrap.key");
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(check(&site).unwrap_err().contains("chmod 600"));
    fs::remove_file(&key).unwrap();
    assert!(check(&site).unwrap_err().contains("bootstrap.key: cannot read"));
    site.run("cluster prepare prod --renew").await;
    check(&site).unwrap();
    site.append("bootstrap.toml", "[[seal]]\ntype = 'key-file'\nname = 'a'\npath = 'absent'");
    site.run("cluster prepare prod").await;
    let error = check(&site).unwrap_err();
    assert!(error.contains("bootstrap.toml, line") && error.contains("prod/absent"), "{error}");
    assert!(!site.machines[1].dir.exists());
}

#[tokio::test]
async fn refused_flags_write_nothing() {
    let site = FormingSite::prepare("").await;
    let holder = site.run("ceremony enroll --name d --out d").await;
    let contents = || {
        let mut files = Vec::new();
        files_below(site.home(), &mut files);
        files.into_iter().map(|it| (fs::read(&it).unwrap(), it)).collect::<Vec<_>>()
    };
    let before = contents();
    for (flags, why) in [
        (format!("prod --node a --holder {holder} --admin b"), "exists"),
        ("new --node a --admin b".to_owned(), "--holder is required"),
        (format!("new --node a --holder {holder}"), "--admin is required"),
        (format!("new --node a,b --holder {holder} --admin b"), "repeat --node"),
        (format!("new --node a --node a:8200 --holder {holder} --admin b"), "listed twice"),
        (format!("new --node a --holder {holder} --admin b --threshold 2"), "threshold"),
        (format!("new --node a --holder {holder} --admin ../b"), "--admin"),
        (format!("new --node a --holder {holder} --admin b --backup /mnt"), "s3://"),
        (format!("new --node a --holder {holder} --admin b --tls-name *"), "wildcard"),
        (format!("new --node a --holder {holder} --admin b"), "--backup is required"),
        ("new --node a --holder d=d --admin b".to_owned(), "private"),
    ] {
        let backup =
            if why.contains("s3") || why.contains("--backup") { "" } else { "--no-backup" };
        let error = site.attempt(&format!("cluster prepare {flags} {backup}")).await.unwrap_err();
        assert!(error.contains(why), "{flags}: {error}");
        assert_eq!(contents(), before);
    }
}

#[tokio::test]
async fn incomplete_folder_is_refused() {
    let site = FormingSite::prepare("").await;
    let folder = site.home().join("prod");
    for (name, moved, why) in [
        ("setup/policies/admin.hcl", "admin", "has a policy"),
        ("setup/admins", "admins", "has a policy"),
        ("setup/secrets.hcl", "secrets.hcl", "move it into setup/"),
    ] {
        fs::rename(folder.join(name), folder.join(moved)).unwrap();
        for error in [site.attempt("cluster prepare prod").await, check(&site)] {
            assert!(error.as_ref().unwrap_err().contains(why), "{error:?}");
        }
        fs::rename(folder.join(moved), folder.join(name)).unwrap();
    }
    site.append(
        "bootstrap.toml",
        "[bootstrap.join]\nmethod = 'cert'\nconfig = { client_cert = 'a' }",
    );
    assert!(check(&site).unwrap_err().contains("config.client_cert: cannot read"));
}

#[tokio::test]
async fn git_gets_only_the_public_files() {
    let site = FormingSite::prepare("").await;
    site.append("seal.key", "canary");
    site.append("hook", "canary");
    let git = |line: &str| {
        let mut command = std::process::Command::new("git");
        printed(
            &command.args(line.split(' ')).current_dir(site.home().join("prod")).output().unwrap(),
        )
    };
    git("init --quiet");
    let files = git("ls-files --others --exclude-standard");
    let names: std::collections::BTreeSet<_> =
        files.lines().filter_map(|it| it.split('/').next()).collect();
    assert_eq!(Vec::from_iter(names), [".gitignore", "bootstrap.toml", "invitations", "setup"]);
}
