//! The Helm chart in `cluster-config/helm`: its values, the manifests that are generated from it, and what it installs into a
//! real API server.

use holdfast_tests::{Cluster, Kubernetes, client_program, eventually, must_succeed, until};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster-config/helm");
const ALL_COMPONENTS: &str = "--set=webhook.enabled=true,controller.enabled=true,csi.enabled=true";
const HEADER: &str = "# Generated from the chart in cluster-config/helm by `cargo xtask reference`. See docs/guides/kubernetes.md.\n";
const FORMING: &str =
    "--set=cluster.holders.a=age1a,cluster.adminServiceAccount=true,cluster.backup.skip=true";
const JSON: &str = "application/json";

/// What `helm template` prints, or its error.
fn template(programs: &Path, args: &[&str]) -> Result<String, String> {
    let mut helm = Command::new(programs.join("helm"));
    helm.args(["template", "holdfast", CHART, "--namespace=holdfast"]);
    let done = helm.args(args).output().expect("helm");
    if done.status.success() {
        Ok(String::from_utf8_lossy(&done.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&done.stderr).into_owned())
    }
}

#[test]
fn kubernetes_manifests_reference_is_current() {
    let Some(programs) = client_program("HOLDFAST_KUBERNETES") else {
        return;
    };
    for name in ["server", "csi", "webhook", "controller"] {
        let only = format!("--show-only=templates/{name}.yaml");
        let args = [ALL_COMPONENTS, "--set=createNamespace=true", only.as_str()];
        let rendered = template(&programs, &args).expect("manifests");
        let is_kept = |line: &&str| !line.trim().is_empty() && !line.starts_with("# Source: ");
        // The first line separates documents.
        let lines: Vec<&str> = rendered.lines().filter(is_kept).skip(1).collect();
        let expected = format!("{HEADER}{}\n", lines.join("\n"));
        let image = concat!("\"holdfast:", env!("CARGO_PKG_VERSION"), "\"");
        assert!(expected.contains(image), "update appVersion in Chart.yaml");
        let file = format!("{CHART}/../kubernetes/{name}.yaml");
        assert_current(&file, &expected);
    }
    // A chart can read only its own files.
    let rules = std::fs::read_to_string(format!("{CHART}/../monitoring/rules.yml")).unwrap();
    assert_current(&format!("{CHART}/files/rules.yml"), &rules);
}

fn assert_current(file: &str, expected: &str) {
    if std::env::var_os("HOLDFAST_UPDATE_DOCS").is_some() {
        std::fs::write(file, expected).expect("a generated file");
    }
    let is_current = std::fs::read_to_string(file).is_ok_and(|found| found == expected);
    assert!(is_current, "{file} is stale: run `cargo xtask reference`");
}

fn objects(programs: &Path, args: &[&str]) -> Vec<Value> {
    serde_saphyr::from_multiple(&template(programs, args).expect("manifests")).expect("YAML")
}

#[test]
fn rendering_is_repeatable_and_only_pod_settings_restart_nodes() {
    let Some(programs) = client_program("HOLDFAST_KUBERNETES") else {
        return;
    };
    let pod = |args: &[&str]| {
        let all = objects(&programs, args);
        assert_eq!(all, objects(&programs, args));
        assert!(all.iter().all(|it| it["kind"] != "Secret" || it["data"].is_null()));
        all.iter().find(|it| it["kind"] == "StatefulSet").unwrap()["spec"]["template"].clone()
    };
    assert_eq!(pod(&[]), pod(&["--set=server.replicas=7"]));
    let changes = "--set=server.replicas=1,cluster.holders.b=age1b,cluster.setup.a=b";
    assert_eq!(pod(&[FORMING, ALL_COMPONENTS]), pod(&[FORMING, changes]));
}

#[test]
fn optional_objects_fit_the_release() {
    let Some(programs) = client_program("HOLDFAST_KUBERNETES") else {
        return;
    };
    let values = json!({
        "server": { "networkPolicy": { "enabled": true }, "storage": { "retention": { "whenScaled": "Delete" } } },
        "monitoring": { "serviceMonitor": { "enabled": true, "tokenSecret": "a" }, "prometheusRule": { "enabled": true } },
        "extraObjects": [{ "kind": "Plain", "text": "{{ secret }}" }, "kind: Templated\ntext: {{ .Values.name }}"],
    });
    let all = objects(&programs, &[&format!("--set-json={values}")]);
    let of = |kind: &str| all.iter().find(|it| it["kind"] == kind).expect(kind);
    assert_eq!(
        (&of("Plain")["text"], &of("Templated")["text"]),
        (&json!("{{ secret }}"), &json!("holdfast"))
    );
    let rules: Value =
        serde_saphyr::from_str(include_str!("../../../cluster-config/monitoring/rules.yml"))
            .unwrap();
    assert_eq!(of("PrometheusRule")["spec"], rules);
    let scraped = &of("ServiceMonitor")["spec"]["selector"]["matchLabels"];
    assert!(
        all.iter()
            .any(|it| it["metadata"]["labels"] == *scraped && it["spec"]["clusterIP"] == "None")
    );
    let (nodes, policy) = (&of("StatefulSet")["spec"], &of("NetworkPolicy")["spec"]);
    assert_eq!(policy["ingress"][0]["from"], json!([{ "podSelector": nodes["selector"] }]));
    assert_eq!(policy["ingress"][1], json!({ "ports": [{ "port": 8200, "protocol": "TCP" }] }));
    let retention = json!({ "whenDeleted": "Retain", "whenScaled": "Delete" });
    assert_eq!(nodes["persistentVolumeClaimRetentionPolicy"], retention);
}

#[test]
fn wrong_values_are_refused() {
    let Some(programs) = client_program("HOLDFAST_KUBERNETES") else {
        return;
    };
    for (values, expected) in [
        ("--set=webhok.enabled=true", "webhok"),
        ("--set=server.replica=1", "replica"),
        ("--set=server.antiAffinity=none", "antiAffinity"),
        ("--set=server.seals[0].type=transit", "name"),
        ("--set=rbac.engine.namespaces.prod.role=a", "role"),
        // An RBAC rule without names applies to all.
        ("--set-json=controller.serviceAccounts.prod=[]", "prod"),
        ("--set=server.service.externalTrafficPolicy=Local", "NodePort"),
        ("--set=server.ingress.host=a.example.com", "tlsSecret"),
        ("--set=ca.certificate=ca.pem", "--set-file"),
        ("--set=server.enabled=false,csi.enabled=true", "address"),
        ("--set=cluster.setup.a=b", "cluster.holders"),
        ("--set=cluster.holders.a=age1a", "nobody could log in"),
        ("--set=cluster.holders.a=age1a,cluster.setup.a=b", "cluster.backup.url"),
        ("--set=cluster.holders.a=AGE-SECRET-KEY-1", "holders"),
        (&format!("{FORMING},cluster.holders.b=age1a"), "same key twice"),
        (&format!("{FORMING},cluster.threshold=2"), "cluster.threshold"),
        (&format!("{FORMING},cluster.setup.a/\\.\\./b=c"), "a/../b"),
        ("--set=monitoring.serviceMonitor.enabled=true", "tokenSecret"),
    ] {
        let error = template(&programs, &[values]).expect_err(values);
        assert!(error.contains(expected), "{values}: {error}");
    }
}

#[test]
fn pods_drain_and_take_their_settings() {
    let Some(programs) = client_program("HOLDFAST_KUBERNETES") else {
        return;
    };
    let args = [
        "--set=webhook.enabled=true,webhook.drainSeconds=9,server.initContainers[0].name=copy",
        "--set=server.service.type=LoadBalancer,server.service.externalTrafficPolicy=Local",
        "--set=server.service.loadBalancerSourceRanges={10.0.0.0/8}",
    ];
    let rendered = template(&programs, &args).expect("manifests");
    for expected in [
        "type: RollingUpdate",
        "--native-sidecar",
        r#"[sleep, "5"]"#,
        r#"[sleep, "9"]"#,
        "- name: copy",
        "Policy: Local",
        r#"Ranges: ["10.0.0.0/8"]"#,
    ] {
        assert!(rendered.contains(expected), "{expected}");
    }
    for older in ["--kube-version=1.28.0", "--set=webhook.agentImage=own"] {
        assert!(
            !template(&programs, &[ALL_COMPONENTS, older]).unwrap().contains("--native-sidecar")
        );
    }
}

async fn install(kubernetes: &Kubernetes, machines: &str, values: &Value) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), values.to_string()).expect("a file");
    let mut helm = kubernetes.helm();
    helm.args(["upgrade", "--install", "holdfast", CHART, ALL_COMPONENTS]);
    helm.args(["--namespace=holdfast", "--create-namespace"]);
    helm.arg(format!("--values={CHART}/values-{machines}.yaml"));
    helm.arg("--values").arg(file.path());
    must_succeed(helm).await;
}

/// Checks lines of the form `ACCOUNT may|cannot VERB RESOURCE[/SUBRESOURCE] NAMESPACE[/NAME]`.
async fn check_rights(kubernetes: &Kubernetes, lines: &[&str]) {
    let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    for line in lines {
        let words: Vec<&str> = line.split(' ').collect();
        let [account, expected, verb, resource, place] = words[..] else {
            panic!("{line}");
        };
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let (namespace, name) = place.split_once('/').unwrap_or((place, ""));
        let home = match account {
            "holdfast-csi" => account,
            _ => "holdfast",
        };
        let review = json!({ "spec": {
            "user": format!("system:serviceaccount:{home}:{account}"),
            "resourceAttributes": {
                "verb": verb, "resource": resource, "subresource": subresource, "namespace": namespace, "name": name,
            },
        } });
        // The API server takes a moment to load new bindings.
        eventually(line, || async {
            let answer = kubernetes.send("POST", path, JSON, &review).await;
            answer["status"]["allowed"].as_bool() == Some(expected == "may")
        })
        .await;
    }
}

async fn pods_meet_the_restricted_standard(kubernetes: &Kubernetes) {
    let labels = json!({ "pod-security.kubernetes.io/enforce": "restricted" });
    let patch = json!({ "metadata": { "labels": labels } });
    let (path, merge) = ("/api/v1/namespaces/holdfast", "application/merge-patch+json");
    kubernetes.send("PATCH", path, merge, &patch).await;
    let pod = |spec: &Value| json!({ "metadata": { "name": "probe" }, "spec": spec });
    let lax = pod(&json!({
        "serviceAccountName": "holdfast", "containers": [{ "name": "a", "image": "a" }],
    }));
    until("Pod Security", Duration::from_secs(20), || async {
        match kubernetes.admit("holdfast", &lax).await {
            Err(refusal) if refusal.contains("PodSecurity") => Ok(()),
            other => Err(other),
        }
    })
    .await;
    for workload in
        ["statefulsets/holdfast", "deployments/holdfast-webhook", "deployments/holdfast-controller"]
    {
        let path = format!("/apis/apps/v1/namespaces/holdfast/{workload}");
        let mut spec = kubernetes.get(&path).await["spec"]["template"]["spec"].clone();
        // The StatefulSet's controller would add it.
        let claim = json!({ "name": "data", "persistentVolumeClaim": { "claimName": "data" } });
        spec["volumes"].as_array_mut().expect("volumes").push(claim);
        kubernetes.admit("holdfast", &pod(&spec)).await.expect(workload);
    }
}

/// The engine and sync, with the token of the nodes' service account.
async fn rights_suffice_for_engine_and_sync(kubernetes: &Kubernetes) {
    let cluster = Cluster::ready(1).await;
    let root = cluster.root(1);
    let write = async |path: &str, body: Value| {
        root.write(path, body).await;
    };
    let (host, ca) = (kubernetes.url(), &kubernetes.ca_pem);
    let token = kubernetes.token("holdfast", "holdfast").await;
    write("sys/mounts/kubernetes", json!({ "type": "kubernetes" })).await;
    let config =
        json!({ "kubernetes_host": host, "kubernetes_ca_cert": ca, "service_account_jwt": token });
    write("kubernetes/config", config).await;
    let bound =
        |name: &str| json!({ "kubernetes_role_name": name, "kubernetes_role_type": "ClusterRole" });
    let rules = r#"{"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}"#;
    let roles = [
        ("prod", json!({ "service_account_name": "deployer", "revocable_tokens": true }), true),
        ("prod", json!({ "service_account_name": "app" }), false),
        ("ci", bound("system:aggregate-to-view"), true),
        ("ci", bound("cluster-admin"), false),
        ("team", json!({ "generated_role_rules": rules }), true),
        ("ci", json!({ "generated_role_rules": rules }), false),
    ];
    for (name, (namespace, mut role, is_allowed)) in roles.into_iter().enumerate() {
        role["allowed_kubernetes_namespaces"] = json!(namespace);
        write(&format!("kubernetes/roles/r{name}"), role).await;
        let path = format!("kubernetes/creds/r{name}");
        let made = root.post(&path, json!({})).await;
        if is_allowed {
            let lease = made.expect(200).body["lease_id"].clone();
            write("sys/leases/revoke", json!({ "lease_id": lease, "sync": true })).await;
        } else {
            assert!(made.text.contains("Forbidden"), "{path}: {}", made.text);
        }
    }

    let destination = json!({
        "kubernetes_host": host, "kubernetes_namespace": "team", "ca_cert": ca, "service_account_jwt": token,
    });
    write("sys/sync/destinations/k8s/team", destination).await;
    // In base64 it is larger than 1 MiB, and a name in Kubernetes cannot end in a hyphen.
    let large = json!({ "data": { "value": "x".repeat(800 * 1024) } });
    write("secret/data/app/y_", large).await;
    let mut sync = cluster.cli(1);
    sync.args(["sync", "add", "k8s/team", "secret/app/y_"]);
    must_succeed(sync.into()).await;
    let copy = kubernetes.get("/api/v1/namespaces/team/secrets/app-y").await;
    assert!(copy["data"]["value"].is_string());
}

async fn only_key_holders_reach_sealed_nodes(kubernetes: &Kubernetes) {
    let ingress = "/apis/networking.k8s.io/v1/namespaces/holdfast/ingresses/holdfast";
    let ingress = kubernetes.get(ingress).await;
    let routes = ingress["spec"]["rules"][0]["http"]["paths"].as_array();
    for path in ["/", "/ui/key-holders", "/ui/assets", "/v1/sys/ceremonies"] {
        let route = routes.expect("routes").iter().find(|route| route["path"] == path);
        let name = route.expect(path)["backend"]["service"]["name"].as_str();
        let service = format!("/api/v1/namespaces/holdfast/services/{}", name.expect("a name"));
        let spec = &kubernetes.get(&service).await["spec"];
        assert_eq!(spec["publishNotReadyAddresses"] == true, path != "/");
    }
}

fn production_values() -> Value {
    let seal =
        json!({ "type": "key-file", "name": "file", "path": "/etc/holdfast/secrets/seal/key" });
    let engine = json!({
        "prod": { "serviceAccounts": ["deployer"], "revocableTokens": true },
        "ci": { "clusterRoles": ["system:aggregate-to-view"] },
        "team": { "generatedRoles": true },
    });
    json!({
        "server": { "seals": [seal], "networkPolicy": { "enabled": true, "clients": [{ "podSelector": {} }], "egress": [{}] }, "secrets": ["seal"], "ingress": { "host": "a.example.com", "tlsSecret": "a" } },
        "controller": { "serviceAccounts": { "prod": ["app"] } },
        "rbac": { "readNamespaces": true, "engine": { "namespaces": engine }, "sync": { "namespaces": ["team"] } },
    })
}

#[tokio::test]
async fn chart_installs_with_least_privilege() {
    let Some(kubernetes) = Kubernetes::start().await else {
        return;
    };
    let nodes = "/apis/apps/v1/namespaces/holdfast/statefulsets/holdfast";
    install(&kubernetes, "one-machine", &json!({})).await;
    assert_eq!(kubernetes.get(nodes).await["spec"]["replicas"], json!(1));
    let by_default = [
        "holdfast-webhook may update secrets holdfast/holdfast-webhook",
        "holdfast-webhook cannot get secrets holdfast/holdfast-invitations",
        "holdfast-csi cannot create serviceaccounts/token default/default",
        "holdfast-controller cannot create serviceaccounts/token default/default",
        "holdfast-controller cannot get secrets kube-system/any",
        "holdfast cannot create serviceaccounts/token default/default",
        "holdfast cannot get secrets default/any",
        "holdfast may patch secrets holdfast/holdfast-state",
        "holdfast cannot get secrets holdfast/holdfast-webhook",
    ];
    check_rights(&kubernetes, &by_default).await;

    for namespace in ["prod", "ci", "team"] {
        kubernetes.add_namespace(namespace, &["app", "deployer"]).await;
    }
    let values = production_values();
    install(&kubernetes, "three-machines", &values).await;
    let spec = kubernetes.get(nodes).await["spec"].clone();
    assert_eq!(spec["replicas"], json!(3));
    let mut variables =
        spec["template"]["spec"]["containers"][0]["env"].as_array().into_iter().flatten();
    let seals = variables
        .find(|variable| variable["name"] == "HOLDFAST_SEAL")
        .and_then(|variable| variable["value"].as_str());
    let seals: Value = serde_json::from_str(seals.expect("seals")).expect("JSON");
    assert_eq!(seals, values["server"]["seals"]);
    let granted = [
        "holdfast-controller may create serviceaccounts/token prod/app",
        "holdfast-controller may update secrets prod/any",
        "holdfast may create serviceaccounts/token prod/deployer",
        "holdfast may get namespaces /prod",
        "holdfast may update secrets team/any",
        "holdfast-controller cannot create serviceaccounts/token prod/deployer",
        "holdfast-controller cannot create serviceaccounts/token ci/app",
        "holdfast cannot get secrets prod/any",
    ];
    check_rights(&kubernetes, &granted).await;
    check_rights(&kubernetes, &by_default).await;
    only_key_holders_reach_sealed_nodes(&kubernetes).await;
    pods_meet_the_restricted_standard(&kubernetes).await;
    rights_suffice_for_engine_and_sync(&kubernetes).await;
}
