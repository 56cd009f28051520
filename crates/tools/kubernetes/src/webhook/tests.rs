//! Annotations, from the pod to its patch.

use super::Defaults;
use super::review::{Injection, injection};
use super::server::serve;
use crate::connection::Connection;
use serde_json::{Value as Json, json};
use std::sync::Arc;

fn defaults() -> Defaults {
    Defaults {
        connection: Connection {
            addresses: vec!["https://holdfast:8200".to_owned()],
            ca_pem: Some(b"PEM".to_vec()),
            ..Connection::default()
        },
        image: "holdfast:1".to_owned(),
        auth_mount: "kubernetes".to_owned(),
        audience: String::new(),
        ignores_unsupported: false,
        has_native_sidecars: false,
    }
}

/// A pod that asks for the secret `a`. `changes` has further annotations of Vault as `NAME VALUE & NAME VALUE`.
fn pod(changes: &str) -> Json {
    let mut annotations = json!({});
    let all = format!("agent-inject true & role app & agent-inject-secret-a secret/a & {changes}");
    for annotation in all.split(" & ").filter(|text| !text.is_empty()) {
        let (name, value) = annotation.split_once(' ').unwrap_or((annotation, ""));
        annotations[format!("vault.hashicorp.com/{name}")] = json!(value);
    }
    let token = json!({ "serviceAccountToken": { "path": "jwt" } });
    json!({
        "metadata": { "annotations": annotations },
        "spec": {
            "initContainers": [{ "name": "migrate" }],
            "containers": [{
                "name": "app", "securityContext": { "runAsUser": 1234 },
                "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
            }],
            "volumes": [{ "name": "identity", "projected": { "sources": [token] } }],
        },
    })
}

fn injected(pod: &Json) -> Injection {
    injection(pod, &defaults()).unwrap().unwrap()
}

/// The patch, or what happens instead.
fn outcome(changes: &str) -> String {
    match injection(&pod(changes), &defaults()) {
        Ok(Some(found)) => Json::Array(found.operations).to_string().replace(['"', '\\'], ""),
        Ok(None) => "no agent".to_owned(),
        Err(why) => format!("refused: {why}"),
    }
}

#[test]
fn each_annotation_of_vault_works_or_is_refused() {
    let plain = outcome("");
    let lines = include_str!("vault_annotations.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#')) {
        let (changes, expected) = line.split_once(" | ").unwrap();
        let found = outcome(changes);
        let name = changes.split(' ').next().unwrap();
        let is_right = match expected {
            "inert" => found == plain,
            "refused" => {
                found.starts_with(&format!("refused: annotation {name}: is not supported"))
            }
            text => found.contains(text) && !plain.contains(text),
        };
        assert!(is_right, "{line}\n{found}");
    }
}

#[test]
fn defaults_suit_quotas_and_applications_that_write() {
    let plain = outcome("");
    for expected in [
        "limits:{cpu:500m,memory:128Mi}",
        "path:/spec/containers/0/volumeMounts/-,value:{name:holdfast-secrets,mountPath:/vault/secrets}}",
        "name:VAULT_CACERT,value:/holdfast/config/ca.pem",
        "contents:{{ with secret secret/a }}{{ range $k, $v := .Data }}{{ $k }}: {{ $v }}",
    ] {
        assert!(plain.contains(expected), "{expected}\n{plain}");
    }
    assert!(outcome("agent-limits-cpu").contains("limits:{memory:128Mi}"));
    // The default template has the default delimiters.
    assert_eq!(outcome("agent-template-left-delim-a [["), plain);
}

#[test]
fn native_sidecar_is_the_only_agent_unless_the_pod_needs_an_init_container() {
    let native = Defaults { has_native_sidecars: true, ..defaults() };
    let init_patch = r#"agent-init-json-patch [{"op":"remove","path":"/env"}]"#;
    for (changes, expected) in [
        ("", "1 sidecar waits"),
        ("agent-init-first true", "0 sidecar waits"),
        ("agent-pre-populate false", "1 sidecar"),
        ("agent-pre-populate-only true", "1 init"),
        ("agent-image holdfast:0", "1 init, 2 sidecar"),
        ("agent-init-first true & agent-auto-auth-exit-on-err true", "0 init, 1 sidecar waits"),
        ("template-config-exit-on-retry-failure true", "1 init, 2 sidecar waits"),
        (init_patch, "1 init, 2 sidecar waits"),
    ] {
        let operations = injection(&pod(changes), &native).unwrap().unwrap().operations;
        let shown = operations.iter().filter(|it| it["value"]["image"].is_string()).map(|it| {
            let at = it["path"].as_str().unwrap().strip_prefix("/spec/initContainers/").unwrap();
            let kind = if it["value"]["restartPolicy"] == "Always" { "sidecar" } else { "init" };
            format!(
                "{at} {kind}{}",
                if it["value"]["startupProbe"].is_null() { "" } else { " waits" }
            )
        });
        assert_eq!(shown.collect::<Vec<_>>().join(", "), expected, "{changes}");
    }
}

#[test]
fn both_injectors_learn_that_the_pod_has_its_agent() {
    let operations = injected(&pod("")).operations;
    for domain in ["holdfast.dev", "vault.hashicorp.com"] {
        let path = format!("/metadata/annotations/{domain}~1agent-inject-status");
        let expected = json!({ "op": "add", "path": path, "value": "injected" });
        assert!(operations.contains(&expected), "{domain}");
    }
}

#[test]
fn own_annotations_override_those_of_vault() {
    let mut pod = pod("agent-image hashicorp/vault:2.0.1");
    pod["metadata"]["annotations"]["holdfast.dev/agent-image"] = json!("holdfast:2");
    let patch = Json::Array(injected(&pod).operations).to_string();
    assert!(patch.contains("holdfast:2") && !patch.contains("hashicorp/vault"));
    pod["metadata"]["annotations"]["holdfast.dev/agent-inject"] = json!("false");
    assert!(injection(&pod, &defaults()).unwrap().is_none());
}

#[test]
fn invalid_annotations_are_refused_by_name() {
    for changes in [
        "agent-inject perhaps",
        "role",
        "agent-inject-file-a ../x",
        "agent-inject-perms-a rw",
        "agent-inject-perms-other 0400",
        "agent-injetc-token true",
        "agent-run-as-user 0",
        "secret-volume-path relative",
        "secret-volume-path-a /",
        "agent-image registry.example/hashicorp/vault:2.0.1",
        "agent-inject-containers app,other",
        "agent-copy-volume-mounts other",
        "agent-service-account-token-volume-name data",
        "agent-cache-listener-port 0",
        "agent-json-patch [{\"op\":\"add\",\"path\":\"/a\"}]",
        "auth-type device",
        "auth-max-backoff soon",
        "log-level loud",
        "template-lease-renewal-threshold 2",
        "role app & agent-configmap own",
    ] {
        let (name, found) = (changes.split(' ').next().unwrap(), outcome(changes));
        assert!(found.starts_with("refused: "), "{changes}: {found}");
        assert!(found.contains(&format!("annotation {name}: ")), "{found}");
    }
}

#[test]
fn pod_is_refused_if_its_agent_would_not_work() {
    for (changes, expected) in [
        ("agent-inject-template-a {{ nope }}", "nope"),
        ("auth-type kerberos", "the method must be"),
        ("auth-config-color canary", "config.color"),
        ("agent-inject-secret-A secret/b", "two secrets"),
        ("agent-inject-secret-a", "asks for no secret"),
    ] {
        let found = outcome(changes);
        assert!(found.starts_with("refused: "), "{changes}: {found}");
        assert!(found.contains(expected), "{found}");
        assert!(!found.contains("canary"), "{found}");
    }
}

#[test]
fn unsupported_annotations_can_be_ignored_with_a_warning() {
    let lenient = Defaults { ignores_unsupported: true, ..defaults() };
    let found = injection(&pod("proxy-address http://proxy"), &lenient);
    let warnings = found.unwrap().unwrap().warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("proxy-address"));
    assert!(injection(&pod("agent-run-as-user 0"), &lenient).is_err());
}

#[tokio::test]
async fn request_in_flight_is_answered_after_the_stop() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let own = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    let key = own.signing_key.serialize_der().try_into().unwrap();
    let server = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let server = server.with_single_cert(vec![own.cert.der().clone()], key);
    let (_keeper, tls) = tokio::sync::watch::channel(server.unwrap().into());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let client = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let client = tokio_rustls::TlsConnector::from(Arc::new(client.with_no_client_auth()));
    let address =
        std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).unwrap();
    let stop = Arc::new(tokio::sync::Notify::new());
    let stopped = Arc::clone(&stop).notified_owned();
    let serving = tokio::spawn(serve(address, tls, defaults().into(), stopped));
    while TcpStream::connect(address).await.is_err() {
        assert!(!serving.is_finished());
    }
    let stream = TcpStream::connect(address).await.unwrap();
    let mut stream = client.connect("a".try_into().unwrap(), stream).await.unwrap();
    stop.notify_one();
    while TcpStream::connect(address).await.is_ok() {}
    assert!(!serving.is_finished());
    let request = b"GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    serving.await.unwrap().unwrap();
}
