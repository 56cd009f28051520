//! Tests of `holdfast agent` and `holdfast run` with a real cluster and real processes.

use holdfast_tests::{Cluster, Http, Process, binary, eventually, free_port, until};
use serde_json::json;
use std::fs::read_to_string;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

async fn put(root: &Http, password: &str) {
    root.put_secret("app", json!({ "user": "app", "password": password })).await;
}

/// Creates an AppRole that can read the secret, and files with its credentials.
pub(crate) async fn create_role(root: &Http, dir: &Path) {
    let rules = r#"path "secret/data/app" { capabilities = ["read"] }"#;
    root.write_policy("app", rules).await;
    root.enable_auth("approle").await;
    let role = json!({ "token_policies": "app", "token_ttl": "1h" });
    root.post("auth/approle/role/app", role).await;
    let role_id = root.get("auth/approle/role/app/role-id").await.expect(200);
    let secret_id = root.post("auth/approle/role/app/secret-id", json!({})).await.expect(200);
    for (file, id) in [
        ("role-id", &role_id.body["data"]["role_id"]),
        ("secret-id", &secret_id.body["data"]["secret_id"]),
    ] {
        std::fs::write(dir.join(file), id.as_str().expect("an id")).expect("a file");
    }
}

/// Lets the agent read secrets again after a second.
const POLLING: &str = r#"template_config { static_secret_render_interval = "1s" }"#;
const LISTENER: &str = r#"tls_disable = true
    custom_response_headers { "default" = { "X-A" = ["a"] }, "2xx" = { "X-A" = ["b", "c"] } }"#;

/// Starts an agent whose configuration is in `NAME.hcl`. `DIR` stands for the directory.
pub(crate) fn agent(cluster: &Cluster, name: &str, config: &str) -> Process {
    agent_with(cluster, name, config, &[])
}

fn agent_with(cluster: &Cluster, name: &str, config: &str, flags: &[&str]) -> Process {
    let dir = cluster.dir();
    let login = r#"
        auto_auth {
          method "approle" {
            config = { role_id_file_path = "DIR/role-id" secret_id_file_path = "DIR/secret-id" }
            max_backoff = "1s"
          }
          sink "file" { config = { path = "DIR/token" } }
        }"#;
    let text = format!("{login}\nvault {{ address = \"{}\" }}\n{config}", cluster.nodes[0].api);
    let text = text.replace("DIR", &dir.display().to_string());
    let file = dir.join(format!("{name}.hcl"));
    std::fs::write(&file, text).expect("a configuration");
    let mut command = Command::new(binary());
    command.args(["agent", "--config"]).arg(file).args(flags);
    // They would override the configuration.
    for name in ["HOLDFAST_ADDR", "VAULT_ADDR"] {
        command.env_remove(name);
    }
    Process::start(command, &dir.join(format!("{name}.log")))
}

async fn wait_for(file: &Path, expected: &str) {
    until(&format!("{} to change", file.display()), Duration::from_secs(20), || async {
        let text = read_to_string(file).unwrap_or_default();
        if text == expected { Ok(()) } else { Err(text) }
    })
    .await;
}

async fn curl(port: u16, path: &str) -> String {
    let url = format!("http://127.0.0.1:{port}/v1/{path}");
    let mut curl = tokio::process::Command::new("curl");
    curl.args(["--silent", "--include", "--noproxy", "*", &url]);
    // An empty header counts as none.
    curl.args(["--header", "X-Vault-Token;"]);
    String::from_utf8_lossy(&curl.output().await.expect("curl").stdout).into_owned()
}

#[tokio::test]
async fn agent_reports_its_readiness_and_reloads_at_sighup() {
    let cluster = Cluster::ready(1).await;
    let (root, dir, port) = (cluster.root(1), cluster.dir(), free_port());
    create_role(&root, dir).await;
    let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).unwrap();
    // Its file keeps its time, so that only the signal can reveal the change.
    let new_certificate = || {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        write("own.pem", &(made.cert.pem() + &made.signing_key.serialize_pem()));
        std::fs::File::open(dir.join("own.pem"))
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
        Http::trusting(&format!("https://127.0.0.1:{port}"), Some(&made.cert.pem()))
    };
    let proxy = new_certificate();
    write("a.tpl", r#"{{ with secret "secret/app" }}{{ .Data.data.password }}{{ end }}"#);
    let config = format!(
        r#"template {{ source = "DIR/a.tpl" destination = "DIR/a" }}
        listener "tcp" {{ address = "127.0.0.1:{port}" tls_cert_file = "DIR/own.pem" tls_key_file = "DIR/own.pem" }}
        api_proxy {{}}"#
    );
    let ready = dir.join("ready");
    let running =
        agent_with(&cluster, "agent", &config, &["--ready-file", ready.to_str().unwrap()]);
    let has_logged =
        async |text: &str| read_to_string(dir.join("agent.log")).unwrap().contains(text);
    eventually("a failed rendering", || has_logged("cannot write a template")).await;
    assert!(!ready.exists());
    put(&root, "first").await;
    eventually("readiness", async || ready.exists()).await;
    assert_eq!(read_to_string(dir.join("a")).unwrap(), "first");
    proxy.get("sys/health").await.expect(200);
    let token = read_to_string(dir.join("token")).unwrap();

    write("a.tpl", "{{ unclosed");
    running.signal("HUP");
    eventually("the refusal", || has_logged("keeping the previous templates")).await;
    write("a.tpl", r#"{{ with secret "secret/app" }}{{ .Data.data.user }}{{ end }}"#);
    let added = format!("template {{ contents = \"new\" destination = \"{}/b\" }}", dir.display());
    write("agent.hcl", &format!("{}\n{added}", read_to_string(dir.join("agent.hcl")).unwrap()));
    let proxy = new_certificate();
    running.signal("HUP");
    wait_for(&dir.join("a"), "app").await;
    wait_for(&dir.join("b"), "new").await;
    proxy.get("sys/health").await.expect(200);
    assert_eq!(read_to_string(dir.join("token")).unwrap(), token);
}

#[tokio::test]
async fn agent_writes_templates_and_serves_clients() {
    let mut cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    put(&root, "first").await;
    create_role(&root, cluster.dir()).await;
    let port = free_port();
    let config = r#"
        template {
          contents = "{{ with secret \"secret/app\" }}{{ .Data.data.user }}:{{ .Data.data.password }}{{ end }}"
          destination = "DIR/out/app.conf"
          command = "echo written >> DIR/commands"
        }
        cache { outage_time = "5m" }
        api_proxy { use_auto_auth_token = true }"#;
    let listener = format!(r#"listener "tcp" {{ address = "127.0.0.1:{port}" {LISTENER} }}"#);
    let mut agent = agent(&cluster, "agent", &format!("{POLLING}\n{config}\n{listener}"));
    let dir = cluster.dir().to_owned();
    let file = dir.join("out/app.conf");
    wait_for(&file, "app:first").await;
    let mode = std::fs::metadata(&file).expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(!dir.join("secret-id").exists(), "it must be removed");
    put(&root, "second").await;
    wait_for(&file, "app:second").await;
    wait_for(&dir.join("commands"), "written\nwritten\n").await;
    std::fs::remove_file(&file).expect("a file");
    wait_for(&file, "app:second").await;

    // An unmodified client needs no token.
    let get = |path| curl(port, path);
    let answer = get("secret/data/app").await;
    assert!(
        answer.contains("second")
            && answer.contains("x-cache: MISS")
            && answer.contains("x-a: b; c"),
        "{answer}"
    );
    assert!(get("secret/data/other").await.contains("403"));

    let mount = "sys/internal/ui/mounts/secret/app";
    assert!(get(mount).await.contains("MISS"));
    cluster.node(1).kill();
    assert!(get(mount).await.contains("STALE"));
    let answer = get("secret/data/app").await;
    assert!(answer.contains("second") && answer.contains("x-cache: STALE"), "{answer}");
    let restart = async {
        cluster.start_unsealed(1).await;
    };
    let (answer, ()) = tokio::join!(get("secret/data/other"), restart);
    assert!(answer.contains("403"), "{answer}");
    eventually("the cluster to take writes", || async {
        let secret = json!({ "data": { "user": "app", "password": "third" } });
        root.post("secret/data/app", secret).await.status == 200
    })
    .await;
    wait_for(&file, "app:third").await;
    agent.signal("TERM");
    assert_eq!(agent.exit_code().await, Some(0));
    let log = read_to_string(dir.join("agent.log")).expect("a log");
    let token = read_to_string(dir.join("token")).expect("a token");
    assert!(!log.contains("third") && !log.contains(&token), "{log}");
    assert!(log.contains("the policy needs \"subscribe\""), "{log}");
}

#[tokio::test]
async fn agent_restarts_its_command_when_a_secret_changes() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    put(&root, "first").await;
    create_role(&root, cluster.dir()).await;
    let config = r#"
        env_template "PASSWORD" { contents = "{{ with secret \"secret/data/app\" }}{{ .Data.data.password }}{{ end }}" }
        exec { command = ["sh", "-c", "echo $PASSWORD >> DIR/starts; trap 'exit 9' USR1; while :; do sleep 0.1; done"] }"#;
    let mut agent = agent(&cluster, "exec", &format!("{POLLING}\n{config}"));
    let starts = cluster.dir().join("starts");
    wait_for(&starts, "first\n").await;
    put(&root, "second").await;
    wait_for(&starts, "first\nsecond\n").await;
    // It ends with the command and its exit code.
    agent.signal("USR1");
    assert_eq!(agent.exit_code().await, Some(9));
}

#[tokio::test]
async fn token_is_revoked_at_shutdown_only_on_request() {
    let cluster = Cluster::ready(1).await;
    let (root, dir) = (cluster.root(1), cluster.dir());
    create_role(&root, dir).await;
    for (revocation, status) in [("", 200), ("revoke_on_shutdown = true revoke_grace = 0", 403)] {
        let (config, sink) = (dir.join("agent.hcl"), dir.join(format!("token-{status}")));
        let text = format!(
            r#"auto_auth {{
              method "approle" {{
                config = {{
                  role_id_file_path = "role-id" secret_id_file_path = "secret-id"
                  remove_secret_id_file_after_reading = false
                }}
              }}
              sink "file" {{ config = {{ path = "token-{status}" }} }}
              {revocation}
            }}"#
        );
        std::fs::write(&config, text).expect("a configuration");
        let mut command = Command::new(binary());
        command.args(["agent", "--config"]).arg(config);
        command.env("HOLDFAST_ADDR", &cluster.nodes[0].api);
        command.current_dir(dir);
        let mut agent = Process::start(command, &dir.join("agent.log"));
        eventually("the token", || std::future::ready(sink.exists())).await;
        agent.signal("TERM");
        assert_eq!(agent.exit_code().await, Some(0));
        let own = root.with_token(&read_to_string(&sink).expect("a token"));
        own.get("auth/token/lookup-self").await.expect(status);
    }
}

#[tokio::test]
async fn change_is_written_without_waiting_for_the_interval() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    put(&root, "first").await;
    create_role(&root, cluster.dir()).await;
    let rules = r#"
        path "secret/data/app" { capabilities = ["read", "subscribe"] }
        path "sys/events/subscribe/kv*" { capabilities = ["read"] }"#;
    root.write_policy("app", rules).await;
    let config = r#"
        template_config { static_secret_render_interval = "24h" }
        template {
          contents = "{{ with secret \"secret/app\" }}{{ .Data.data.password }}{{ end }}"
          destination = "DIR/watched"
        }"#;
    let _agent = agent(&cluster, "watching", config);
    let file = cluster.dir().join("watched");
    for password in ["first", "second", "third"] {
        put(&root, password).await;
        wait_for(&file, password).await;
    }
}

#[tokio::test]
async fn commands_use_the_socket_of_an_agent() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    put(&root, "canary").await;
    create_role(&root, cluster.dir()).await;
    let config = r#"
        api_proxy { use_auto_auth_token = true }
        listener "unix" { address = "DIR/agent.sock" }"#;
    let _agent = agent(&cluster, "unix", config);
    let socket = cluster.dir().join("agent.sock");
    let holdfast = |args: &[&str]| {
        let mut command = Command::new(binary());
        command.args(args).env("HOLDFAST_ADDR", format!("unix://{}", socket.display()));
        for name in ["HOLDFAST_TOKEN", "VAULT_TOKEN", "HOME"] {
            command.env_remove(name);
        }
        command
    };
    let wait = Duration::from_secs(20);
    until("the password", wait, || async {
        let mut get = holdfast(&["kv", "get", "-field=password", "secret/app"]);
        let ended = get.output().expect("holdfast kv get");
        let text = [ended.stdout, ended.stderr].concat();
        match String::from_utf8_lossy(&text).into_owned() {
            text if text == "canary" => Ok(()),
            text => Err(text),
        }
    })
    .await;

    let seen = cluster.dir().join("seen");
    let mut watch = holdfast(&["watch", "secret/"]);
    watch.env("HOLDFAST_TOKEN", &cluster.keys.root_token);
    watch.stdout(std::fs::File::create(&seen).expect("a file"));
    let log = cluster.dir().join("watch.log");
    let _watch = Process::start(watch, &log);
    until("a change", wait, || async {
        put(&root, "next").await;
        let text = read_to_string(&seen).unwrap_or_default();
        match text.contains("secret/data/app") {
            true => Ok(()),
            false => Err((text, read_to_string(&log))),
        }
    })
    .await;
}

fn run(cluster: &Cluster, flags: &[&str], script: &str) -> Output {
    let mut command = cluster.cli(1);
    command.arg("run").args(flags).args(["--", "sh", "-c", script]);
    command.env("VAULT_TOKEN", "other").stdin(Stdio::null());
    command.output().expect("holdfast run")
}

#[tokio::test]
async fn command_runs_with_secrets_and_masked_output() {
    let cluster = Cluster::ready(1).await;
    put(&cluster.root(1), "hunter2-canary").await;
    let script = "echo \"$user $password\"; echo \"$password\" >&2; echo \"[$HOLDFAST_TOKEN$VAULT_TOKEN]\"; exit 7";
    let ended = run(&cluster, &["--secret", "secret/app"], script);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (stdout, stderr) = (text(&ended.stdout), text(&ended.stderr));
    assert_eq!(ended.status.code(), Some(7), "{stderr}");
    assert_eq!((stdout.as_str(), stderr.as_str()), ("app *****\n[]\n", "*****\n"));

    let flags = ["--env", "PW=secret/app#password", "--files", "--no-mask"];
    let ended =
        run(&cluster, &flags, "cat $PW_FILE; stat -c ' %a' $PW_FILE; echo $HOLDFAST_SECRETS_DIR");
    let stdout = text(&ended.stdout);
    let (first, dir) = stdout.trim().split_once('\n').expect("two lines");
    assert_eq!(first, "hunter2-canary 600");
    assert!(!Path::new(dir).exists(), "{dir} must be removed");

    let ended = run(&cluster, &["--secret", "secret/missing"], "true");
    assert_eq!(ended.status.code(), Some(1));
    assert!(text(&ended.stderr).contains("no secret at secret/missing"));
}

#[tokio::test]
async fn proxy_replaces_its_revoked_token_and_renews_those_of_clients() {
    let cluster = Cluster::ready(1).await;
    let (root, port) = (cluster.root(1), free_port());
    put(&root, "first").await;
    create_role(&root, cluster.dir()).await;
    let config = format!(r#"listener "tcp" {{ address = "127.0.0.1:{port}" tls_disable = true }}"#);
    let _agent =
        agent(&cluster, "agent", &format!("{config}\ncache {{ use_auto_auth_token = true }}"));
    let proxy = Http::new(&format!("http://127.0.0.1:{port}"));
    let token = || read_to_string(cluster.dir().join("token")).unwrap_or_default();
    eventually("the login", async || !token().is_empty()).await;
    let brief = json!({ "ttl": "6s", "policies": ["default"] });
    let admin = proxy.with_token(&cluster.keys.root_token);
    admin.post("sys/namespaces/team", json!({})).await.expect(200);
    let mut clients = Vec::new();
    for issuer in [&admin, &root] {
        let issued = issuer.post("team/auth/token/create", brief.clone()).await.expect(200);
        clients
            .push(root.with_token(issued.body["auth"]["client_token"].as_str().expect("a token")));
    }

    let revoke = async |token: &str| {
        root.post("auth/token/revoke", json!({ "token": token })).await.expect(204)
    };
    revoke(&token()).await;
    let (read, write) =
        tokio::join!(proxy.get("secret/data/app"), proxy.post("cubbyhole/a", json!({ "a": 1 })));
    read.expect(200);
    write.expect(204);
    let idle = token();
    revoke(&idle).await;
    eventually("a login without a request", async || token() != idle).await;

    let status = async |at: usize| clients[at].get("team/auth/token/lookup-self").await.status;
    eventually("the token that bypassed the agent to expire", async || status(1).await == 403)
        .await;
    assert_eq!(status(0).await, 200);
}
