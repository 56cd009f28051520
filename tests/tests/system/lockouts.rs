//! Follows `docs/operations/lockouts.md` and the runbook of a failed audit device.

use crate::cluster_settings::{await_output, run};
use crate::members::Machine;
use serde_json::json;

#[tokio::test]
async fn proxy_rules_need_confirmation_and_a_shell_undoes_them() {
    let parent = tempfile::tempdir().unwrap();
    let mut one = Machine::new(&parent, "one");
    let keys = one.found_cluster().await;
    let tcp =
        "--proxy-protocol-authorized-addrs 127.0.0.50 --proxy-protocol-behavior deny_unauthorized";
    let http = "--x-forwarded-for-authorized-addrs 127.0.0.50 --x-forwarded-for-reject-not-present true --x-forwarded-for-reject-not-authorized true";
    let header = "--request-header X-Forwarded-For=10.0.0.1";
    let hops = format!(
        "{header} --x-forwarded-for-authorized-addrs 127.0.0.1 --x-forwarded-for-hop-skips 1"
    );
    for flags in [tcp, http, &format!("{header} {http}"), &hops] {
        let output = run(&one, &keys, &format!("cluster settings {flags}"));
        assert!(output.contains("lock you out") && output.contains("--yes"), "{output}");
    }
    assert!(!run(&one, &keys, "cluster settings").contains("127.0.0"));
    run(&one, &keys, &format!("cluster settings --yes {tcp} {http}"));
    await_output(&one, &keys, "cluster settings", "error").await;
    one.configure("[api]", "[api]\nignore_cluster_proxies = true");
    one.signal("HUP");
    await_output(&one, &keys, "cluster settings", "deny_unauthorized").await;
    let unset = "cluster settings --unset proxy_protocol_behavior";
    assert!(run(&one, &keys, unset).contains("lock you out"), "other rules remain");
    let output = run(&one, &keys, &format!("{unset},x_forwarded_for_reject_not_present"));
    assert!(output.contains("127.0.0.50/32") && !output.contains("deny_unauthorized"), "{output}");
}

#[tokio::test]
async fn key_holders_replace_a_failed_audit_device() {
    let parent = tempfile::tempdir().unwrap();
    let mut one = Machine::new(&parent, "one");
    let mut keys = one.found_cluster().await;
    run(&one, &keys, "audit enable file file_path=old.log");
    let root = one.http().with_token(&keys.root);
    root.post("auth/token/revoke-self", json!({})).await.expect(204);
    one.kill();
    let file = one.dir.join("audit/old.log");
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    one.start(&[]);
    one.unseal(&keys.share).await;
    let made = run(&one, &keys, &format!("operator generate-root {}", keys.share));
    let token = made.lines().find_map(|it| it.strip_prefix("Root token: "));
    token.expect(&made).clone_into(&mut keys.root);
    let root = one.http().with_token(&keys.root);
    root.get("sys/mounts").await.expect(503);
    one.http().get("sys/audit").await.expect(403);
    assert!(run(&one, &keys, "audit list").contains("old.log"));
    run(&one, &keys, "audit enable --path spare file file_path=spare.log");
    run(&one, &keys, "audit disable file");
    let devices = run(&one, &keys, "audit list");
    assert!(devices.contains("spare.log") && !devices.contains("old.log"), "{devices}");
    assert!(run(&one, &keys, "ceremony transcript --json").contains("generate-root"));
}
