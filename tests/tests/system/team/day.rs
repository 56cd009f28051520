//! People at their own terminals, without variables: from the setup to an offboarding.

use super::{PASSWORD, SHOP, link_of, member, run};
use holdfast_tests::{Cluster, binary, printed, run_with_input, start_with_input, until};
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const PROJECT: &str = r#"environment = "dev"
secrets = ["secret/shop/{env}", { path = "secret/shop/personal/{user}", optional = true }]"#;
const START: &str = "holdfast run --no-mask -- printenv NODE_ENV PORT";

/// A home directory, which is also the checkout.
struct Laptop(PathBuf);

impl Laptop {
    fn new(cluster: &Cluster, name: &str) -> Self {
        let home = cluster.dir().join(name);
        fs::create_dir_all(home.join(".git")).expect("a directory");
        fs::write(home.join("ca.pem"), cluster.api_ca.as_deref().unwrap_or_default())
            .expect("a file");
        std::os::unix::fs::symlink(binary(), home.join("holdfast")).expect("a link");
        Self(home)
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(&self.0).env_clear().env("HOME", &self.0);
        command.env("PATH", format!("{}:/usr/bin:/bin", self.0.display()));
        command
    }

    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        let done = run_with_input(&mut self.shell(line), b"");
        assert_eq!(done.status.code(), Some(code), "{line}: {}", printed(&done));
        printed(&done)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.join(name), text).expect("a file");
    }

    /// Accepts an invitation, and runs the login that it suggests.
    fn join(&self, invitation: &str) {
        let accept = format!(
            "echo '{PASSWORD}' | holdfast user accept --ca-cert ca.pem '{}'",
            link_of(invitation)
        );
        let accepted = self.run(&accept, 0);
        let login = accepted.split('`').nth(1).expect("a command");
        self.run(&format!("echo '{PASSWORD}' | {login} password=-"), 0);
    }

    fn log_in(&self, cluster: &Cluster, token: &str) {
        self.run(&format!("holdfast login --addr {} {token}", cluster.nodes[0].api), 0);
    }
}

async fn waiting_request(approver: &Laptop) -> String {
    until("the request", Duration::from_secs(30), || async {
        let listed = super::json_of(&approver.run("holdfast approvals --json", 0));
        listed["data"]["keys"][0].as_str().map(str::to_owned).ok_or("none waits")
    })
    .await
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn import_and_run(ben: &Laptop) {
    ben.write(".env", "NODE_ENV=development\nDATABASE_URL='postgres://db/shop?a=1&b'\nPORT=3000\n");
    ben.write("more.env", "PORT=3001\nSTRIPE_KEY=canary-1\n");
    ben.run("holdfast import env .env --to secret/shop/dev", 0);
    assert!(ben.run("holdfast import env more.env --to secret/shop/dev", 1).contains("--merge"));
    ben.run("holdfast import env more.env --to secret/shop/dev --merge", 0);
    let exported = "NODE_ENV=development\nDATABASE_URL='postgres://db/shop?a=1&b'\nPORT=3001\nSTRIPE_KEY=canary-1\n";
    assert_eq!(ben.run("holdfast kv export secret/shop/dev", 0), exported);
    ben.run(
        "holdfast kv export secret/shop/dev | holdfast import env - --to secret/shop/staging",
        0,
    );
    assert!(
        ben.run("holdfast import env .env --to secret/shop/dev --overwrite", 0)
            .contains("lacks these keys: STRIPE_KEY")
    );

    ben.write(".holdfast.toml", PROJECT);
    assert!(ben.run(START, 1).contains("secret/shop/{env}"));
    assert!(ben.run(&format!("echo y | script -qec '{START}' /dev/null"), 0).contains("3000"));
    ben.run("holdfast kv put secret/shop/personal/ben PORT=4000", 0);
    assert_eq!(ben.run(&format!("mkdir src && cd src && {START}"), 0), "development\n4000\n");
}

fn compare(ben: &Laptop, mia: &Laptop) {
    mia.run(
        "holdfast kv put secret/shop/prod NODE_ENV=production PORT=3001 SENTRY_DSN=canary-2",
        0,
    );
    let diff = "holdfast kv diff secret/shop/staging secret/shop/prod";
    let (names, values) = (words(&ben.run(diff, 0)), words(&mia.run(diff, 0)));
    assert!(
        names.contains(
            "STRIPE_KEY missing in secret/shop/prod SENTRY_DSN missing in secret/shop/staging"
        ),
        "{names}"
    );
    assert!(names.contains("not compared") && !names.contains("NODE_ENV"), "{names}");
    assert!(
        values.contains("NODE_ENV different")
            && !values.contains("PORT")
            && !values.contains("canary"),
        "{values}"
    );
}

#[tokio::test]
async fn team_goes_from_the_setup_to_an_offboarding() {
    let mut cluster = Cluster::ready_with_tls(3).await;
    let [ada, ben, mia] = ["ada", "ben", "mia"].map(|name| Laptop::new(&cluster, name));
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let api = cluster.nodes[followers[0] - 1].api.clone();
    ada.run(
        &format!("holdfast login --addr {api} --ca-cert ca.pem {}", cluster.keys.root_token),
        0,
    );
    ada.run("holdfast audit enable file file_path=audit.log", 0);
    ada.run(
        &format!("holdfast {SHOP} --ci github:acme/shop --ci-issuer {api}/v1/identity/oidc"),
        0,
    );
    ben.join(&ada.run("holdfast user invite ben --group shop-developers", 0));
    mia.join(&ada.run("holdfast user invite mia --group shop-maintainers", 0));

    import_and_run(&ben);
    compare(&ben, &mia);

    let denied = ben.run("holdfast kv get secret/shop/prod", 2);
    assert!(
        denied.contains("`read` on secret/data/shop/prod")
            && denied.contains("holdfast elevate shop-prod"),
        "{denied}"
    );
    let elevate = r#"holdfast elevate shop-prod --reason "incident 12" --wait"#;
    let rejected = start_with_input(&mut ben.shell(elevate), "");
    mia.run(&format!("holdfast reject {}", waiting_request(&mia).await), 0);
    assert!(printed(&rejected.wait_with_output().unwrap()).contains("rejected"));
    let waits = start_with_input(&mut ben.shell(elevate), "");
    let request = waiting_request(&mia).await;
    let shown = words(&mia.run("holdfast approvals", 0));
    assert!(
        shown.contains(r#"ben update auth/token/create/shop-prod policies=["shop-prod"]"#),
        "{shown}"
    );
    cluster.node(leader).kill();
    cluster.start_unsealed(leader).await;
    cluster.leader().await;
    mia.run(&format!("holdfast approve {request}"), 0);
    assert!(waits.wait_with_output().unwrap().status.success());
    assert_eq!(
        ben.run("holdfast run --no-mask --environment prod -- printenv SENTRY_DSN", 0),
        "canary-2\n"
    );
    ben.run("holdfast elevate --end", 0);
    ben.run("holdfast kv get secret/shop/prod", 2);
    assert!(
        words(&ada.run("holdfast audit search secret/shop/prod --entity ben", 0))
            .contains("secret/data/shop/prod ben")
    );

    // The server, the method and the name are remembered. A new login leaves no elevated token behind.
    let waits = start_with_input(&mut ben.shell(elevate), "");
    mia.run(&format!("holdfast approve {}", waiting_request(&mia).await), 0);
    assert!(!printed(&waits.wait_with_output().unwrap()).contains("unwrap"));
    let has_token = || ada.run("holdfast access secret/shop/prod --json", 0).contains(r#""ben""#);
    assert!(has_token());
    ben.run(&format!("echo '{PASSWORD}' | holdfast login password=-"), 0);
    assert!(!has_token());
    assert!(ada.run("holdfast user offboard ben", 0).contains("secret/data/shop/prod"));
    assert!(ben.run(START, 2).contains("holdfast login"));
}

#[tokio::test]
async fn project_file_gets_no_more_than_its_user_has_approved() {
    let cluster = Cluster::ready(1).await;
    let (root, laptop) = (cluster.root(1), Laptop::new(&cluster, "ada"));
    laptop.log_in(&cluster, &cluster.keys.root_token);
    root.put_secret("shared", json!({ "A": "shared", "B": "shared" })).await;
    root.put_secret("own", json!({ "B": "own", "PATH": "/tmp" })).await;
    laptop.write(".holdfast.toml", r#"secrets = ["secret/shared"]"#);
    let start = "holdfast run --no-mask -- printenv A B";
    laptop.run(&format!("echo n | script -qec '{start}' /dev/null"), 1);
    laptop.run(&format!("echo y | script -qec '{start}' /dev/null"), 0);
    // Neither another directory nor another content has the approval, and flags leave the file out.
    laptop.run(&format!("mkdir other && cd other && ln -s ../.holdfast.toml . && {start}"), 1);
    laptop.write(".holdfast.toml", r#"secrets = ["secret/shared", "secret/own"]"#);
    assert!(laptop.run(start, 1).contains("has changed"));
    laptop.run("holdfast run --env C=secret/own#B -- printenv A", 1);
    let trusted = "holdfast run --trust-project --no-mask";
    assert!(laptop.run(&format!("{trusted} -- true"), 1).contains("--allow-env PATH"));
    assert_eq!(
        laptop.run(&format!("{trusted} --allow-env PATH -- /usr/bin/printenv A B",), 0),
        "shared\nown\n"
    );
    for (text, cause) in [
        (r#"variables = { LD_PRELOAD = "secret/own#B" }"#, "would set LD_PRELOAD"),
        (r#"secrets = ["auth/token/lookup-self"]"#, "line 1"),
        (r#"secrets = ["sys/auth"]"#, "not kv"),
        (r#"secrets = ["cubbyhole/a"]"#, "not kv"),
        (r#"secrets = ["secret/data/own"]"#, "API path"),
        (r#"secrets = ["secret/none"]"#, "no secret"),
        (r#"secrets = ["secret/{user}"]"#, "entity"),
    ] {
        laptop.write(".holdfast.toml", text);
        let said = laptop.run(&format!("{trusted} --prefix APP_ -- true"), 1);
        assert!(said.contains(cause), "{text}: {said}");
    }
}

#[tokio::test]
async fn run_reads_a_held_secret_once_it_is_approved() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    run(&cluster, SHOP, 0);
    let rule = r#"path "secret/data/held" { capabilities = ["read"]
        control_group = { factor "f" { identity { group_names = ["shop-maintainers"] approvals = 1 } } } }"#;
    root.write_policy("held", rule).await;
    root.write("identity/group/name/askers", json!({ "policies": "held" })).await;
    root.put_secret("held", json!({ "A": "value" })).await;
    let [ben, mia] = ["ben", "mia"].map(|name| Laptop::new(&cluster, name));
    ben.log_in(&cluster, &member(&cluster, "ben", "askers").await);
    mia.log_in(&cluster, &member(&cluster, "mia", "shop-maintainers").await);
    let start = "holdfast run --no-mask --secret secret/held -- printenv A";
    let (said, request) = (ben.run(start, 2), waiting_request(&mia).await);
    assert!(said.contains(&format!("holdfast approve {request}")), "{said}");
    mia.run(&format!("holdfast approve {request}"), 0);
    assert_eq!(ben.run(start, 0), "value\n");
    ben.run(start, 2);
}

#[tokio::test]
async fn link_goes_to_its_server_without_the_stored_token() {
    let (own, other) = (Cluster::ready(1).await, Cluster::ready(1).await);
    let laptop = Laptop::new(&own, "ada");
    laptop.log_in(&own, &own.keys.root_token);
    other.root(1).enable_audit("audit.log").await;
    let wrapped = other
        .root(1)
        .with_header("x-vault-wrap-ttl", "1h")
        .write("sys/wrapping/wrap", json!({ "k": "v" }))
        .await;
    let link = format!(
        "{}/ui/open#{}",
        other.nodes[0].api,
        wrapped["wrap_info"]["token"].as_str().unwrap()
    );
    assert_eq!(laptop.run(&format!("holdfast unwrap --field k '{link}'"), 0), "v");
    assert!(laptop.run(&format!("holdfast unwrap '{link}'"), 2).contains("already used"));
    // Read before the hashes are asked for, because those requests are logged too.
    let log = fs::read_to_string(other.nodes[0].data.join("audit/audit.log")).unwrap();
    for (token, is_sent) in [(&own.keys.root_token, false), (&other.keys.root_token, true)] {
        let hash = other.root(1).write("sys/audit-hash/file", json!({ "input": token })).await;
        assert_eq!(log.contains(hash["data"]["hash"].as_str().unwrap()), is_sent);
    }
    let cut = link.split('#').next().unwrap();
    assert!(!laptop.run(&format!("holdfast unwrap '{cut}'"), 1).contains("stolen"));
}

#[test]
fn short_help_fits_one_screen() {
    let help = |flag| printed(&Command::new(binary()).arg(flag).output().unwrap());
    let (short, long) = (help("-h"), help("--help"));
    assert!(short.lines().count() <= 24 && short.lines().all(|line| line.len() <= 80), "{short}");
    for command in short.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()) {
        assert!(long.contains(&format!("\n  {command} ")), "{command}");
    }
}
