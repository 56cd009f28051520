//! The Helm chart with real pods. Nothing here runs `kubectl exec`.

#![expect(clippy::print_stderr, reason = "a failed write appears between the steps of the test")]

mod initial_values;

use holdfast_doubles::buckets::BucketDouble;
use holdfast_doubles::certificates::acceptor;
use holdfast_tests::{Http, PodBed, until};
use initial_values::{FROZEN, helm_refuses};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const HELM: &str = "helm upgrade --install holdfast $REPOSITORY/cluster-config/helm --timeout 4m";
const PRODUCTION: &str =
    "-f $REPOSITORY/tests/tests/system/kubernetes/production.yaml -f holders.yaml";
const READY: &str = "kubectl get pods -l app.kubernetes.io/name=holdfast --no-headers | echo pods $(awk '{ print $2 }') end";
const SAVE_CA: &str =
    "kubectl get configmap holdfast-ca -o 'jsonpath={.data.ca\\.pem}' | tee ca.pem";
const BACKUP_URL: &str = "s3://backups/holdfast";
const POD_IDS: &str = "kubectl get pods holdfast-{0,1,2} -o 'jsonpath={..metadata.uid}'";

/// A namespace that enforces Pod Security, the key of a seal, and the key holders a, b and c.
async fn prepared(images: &[&str]) -> Option<PodBed> {
    let bed = PodBed::start(images).await?;
    bed.run(
        "kubectl create namespace holdfast; kubectl config set-context --current --namespace holdfast
        kubectl label namespace holdfast pod-security.kubernetes.io/enforce=restricted
        kubectl create secret generic seal --from-literal key=$(openssl rand -hex 32)
        echo -e 'cluster:\\n  holders:' > holders.yaml
        for name in a b c; do holdfast ceremony enroll --name $name --out $name | sed 's/=/: /; s/^/    /'; done >> holders.yaml",
    )
    .await;
    Some(bed)
}

async fn helm(bed: &PodBed, flags: &str) {
    bed.run(&format!("{HELM} {PRODUCTION} {flags}")).await;
}

/// Waits until the pods are exactly these, with 1 for a ready one.
async fn await_pods(bed: &PodBed, states: &str) {
    let expected: String = states.chars().map(|state| format!("{state}/1 ")).collect();
    bed.until(READY, &format!("pods {expected}end")).await;
}

/// `holdfast` for one pod.
fn at(pod: usize) -> String {
    let ip = format!("$(kubectl get pod holdfast-{pod} -o jsonpath={{.status.podIP}})");
    format!("holdfast --addr https://{ip}:8200 --tls-server-name localhost --ca-cert ca.pem")
}

async fn await_log(bed: &PodBed, pod: usize, text: &str) {
    bed.until(&format!("kubectl logs holdfast-{pod}"), text).await;
}

async fn await_sealed(bed: &PodBed, pod: usize) {
    let status = format!("{} read sys/seal-status --json | tr -d ' '", at(pod));
    bed.until(&status, "\"sealed\":true").await;
}

async fn approve(bed: &PodBed, pod: usize) {
    bed.run(&format!("for key in a b; do {} operator unseal --key $key --yes; done", at(pod)))
        .await;
}

/// Logs in as the guide does, for commands and for the client that it returns.
async fn administrator(bed: &PodBed) -> Http {
    let ca = bed.run(SAVE_CA).await;
    let login = "login --method kubernetes role=holdfast-admin jwt=-";
    let token = "kubectl create token holdfast-admin --audience holdfast-admin";
    let token = bed.run(&format!("{token} | {} {login} >&2; cat .holdfast-token", at(0))).await;
    bed.service(&ca).await.with_token(&token)
}

/// The members must be these pods, and each must be spared, without a wait: all pods are ready.
async fn assert_members(admin: &Http, count: usize) {
    let status = admin.data("sys/ha-status").await;
    let mut nodes: Vec<&Value> = status["nodes"].as_array().unwrap().iter().collect();
    nodes.sort_by_key(|node| node["api_address"].as_str());
    assert_eq!(nodes.len(), count, "{status}");
    for (pod, node) in nodes.iter().enumerate() {
        assert_eq!(
            node["api_address"],
            format!("https://holdfast-{pod}.holdfast-nodes.holdfast.svc:8200")
        );
        assert!(node["voter"] == true && node["can_stop"] == true, "{status}");
    }
}

/// 32 clients that write numbered secrets through the Service, half of them in a child namespace.
struct ServiceWriter {
    tasks: JoinSet<()>,
    results: Arc<Mutex<Vec<Result<String, String>>>>,
}

impl ServiceWriter {
    async fn start(http: &Http) -> Self {
        http.write("sys/namespaces/team", json!({})).await;
        http.write("team/sys/mounts/secret", json!({ "type": "kv-v2" })).await;
        let (mut tasks, results) = (JoinSet::new(), Arc::<Mutex<Vec<_>>>::default());
        for (client, namespace) in (0..32).zip(["", "team/"].into_iter().cycle()) {
            let (http, results) = (http.clone(), Arc::clone(&results));
            tasks.spawn(async move {
                // Their writes coincide at some times, and leave no gap at others.
                let mut pace = tokio::time::interval(Duration::from_millis(2000 + 50 * client));
                for number in 0..u64::MAX {
                    pace.tick().await;
                    let path = format!("{namespace}secret/data/written/{client}/{number}");
                    let body = json!({ "data": { "path": path } });
                    let result = match http.try_send("POST", &path, Some(body)).await {
                        Ok(answer) if answer.status == 200 => Ok(path),
                        Ok(answer) => Err(format!("{path}: {} {}", answer.status, answer.text)),
                        Err(error) => Err(format!("{path}: {error:?}")),
                    };
                    results.lock().unwrap().push(result.inspect_err(|error| eprintln!("{error}")));
                }
            });
        }
        Self { tasks, results }
    }

    /// No write has failed. Returns their paths.
    async fn finish(mut self) -> Vec<String> {
        self.tasks.shutdown().await;
        let results = std::mem::take(&mut *self.results.lock().unwrap());
        let failed: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
        let count = results.len();
        assert!(failed.is_empty() && count > 64, "of {count} writes: {failed:#?}");
        eprintln!("{count} writes");
        results.into_iter().flatten().collect()
    }
}

async fn assert_written(http: &Http, paths: Vec<String>) {
    for path in paths {
        assert_eq!(http.data(&path).await["data"]["path"], path);
    }
}

async fn evict(bed: &PodBed, pod: usize) -> Result<String, String> {
    let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": format!("holdfast-{pod}") } });
    let path = format!("/api/v1/namespaces/holdfast/pods/holdfast-{pod}/eviction");
    bed.attempt(&format!("echo '{eviction}' | kubectl create --raw {path} -f -")).await
}

#[tokio::test]
async fn release_upgrades_scales_and_heals_without_a_failed_write() {
    let Some(bed) = prepared(&[]).await else { return };
    helm(&bed, "--wait").await;
    let admin = administrator(&bed).await;
    assert_members(&admin, 3).await;
    let writer = ServiceWriter::start(&admin).await;
    bed.until(
        "kubectl get secret holdfast-state -o jsonpath={.data} | grep -v bootstrap.key",
        "formed",
    )
    .await;

    let (first, changed) = (bed.run(POD_IDS).await, "--wait --set server.podLabels.revision=b");
    helm(&bed, changed).await;
    let updated = bed.run(POD_IDS).await;
    assert!(first.split(' ').all(|id| !updated.contains(id)));
    assert_members(&admin, 3).await;

    // From here on, pods join a cluster whose holders are not those of the values.
    bed.run(&format!(
        "rekey() {{ {} operator rekey --yes \"$@\"; }}
        rekey --key a --replace c --holder $(holdfast ceremony enroll --name d --out d); rekey --key b
        for key in a b d; do rekey --verify --key $key; done
        rekey --status --json | grep '\"started\": *false'",
        at(0)
    ))
    .await;
    helm(&bed, &format!("{changed} --set server.replicas=5")).await;
    assert_members(&admin, 5).await;
    admin.write("sys/step-down", json!({ "node_id": 5 })).await;
    helm(&bed, changed).await;
    await_pods(&bed, "111").await;
    assert_members(&admin, 3).await;
    assert_eq!(bed.run(POD_IDS).await, updated, "scaling restarts no pod");

    evict(&bed, 1).await.unwrap();
    assert!(evict(&bed, 2).await.unwrap_err().contains("disruption budget"));
    await_pods(&bed, "101").await;
    await_pods(&bed, "111").await;
    assert_members(&admin, 3).await;

    bed.run("kubectl delete pvc/data-holdfast-0 pod/holdfast-0").await;
    await_pods(&bed, "111").await;
    assert_members(&admin, 3).await;

    // These pods get their old volumes.
    helm(&bed, &format!("{changed} --set server.replicas=5")).await;
    assert_members(&admin, 5).await;
    assert_eq!(bed.run("ls -d volumes/*/node.removed-1/data | wc -l").await, "2");
    assert_written(&admin, writer.finish().await).await;
}

#[tokio::test]
async fn pod_that_the_cluster_needs_keeps_voting() {
    let Some(bed) = prepared(&[]).await else { return };
    helm(&bed, "--wait --set server.replicas=4").await;
    let admin = administrator(&bed).await;
    // Pod 3 is down while it is scaled away, so the leader removes it.
    bed.run("kubectl cordon node; kubectl delete pod holdfast-3").await;
    helm(&bed, "").await;
    bed.until(
        &format!("{} read sys/storage/raft/configuration --json | grep -c node_id", at(0)),
        "3",
    )
    .await;

    let writer = ServiceWriter::start(&admin).await;
    bed.run("kubectl delete pod holdfast-0; kubectl delete pod holdfast-2 --wait=false").await;
    await_log(&bed, 2, "not stopping until the cluster can spare this node").await;
    admin.put_secret("app/db", json!({ "password": "meanwhile" })).await;
    bed.run("kubectl uncordon node").await;
    bed.until("kubectl get pod holdfast-2 -o 'jsonpath=[{.metadata.deletionTimestamp}]'", "[]")
        .await;
    helm(&bed, "--wait --set server.replicas=4").await;
    assert_members(&admin, 4).await;
    await_log(&bed, 3, "keeping the files of the removed node").await;
    let written = writer.finish().await;

    // Without replicas it keeps its members, and without volumes it does not come back empty.
    bed.run("kubectl scale statefulset holdfast --replicas 0").await;
    await_pods(&bed, "").await;
    bed.run("kubectl scale statefulset holdfast --replicas 1").await;
    await_log(&bed, 0, "it has no quorum, and reaches 1 of 4 voters").await;
    bed.run("kubectl scale statefulset holdfast --replicas 4").await;
    await_pods(&bed, "1111").await;
    assert_written(&admin, written).await;
    // A sealed cluster needs none of its pods, and stays sealed.
    admin.post("sys/seal", json!({})).await.expect(204);
    // kubectl's own wait can mistake a new pod for the deleted one with its name.
    bed.run(
        "kubectl delete pod --all --wait=false
        timeout 40 sh -c 'until [ \"$(kubectl get pods -o jsonpath=end{..deletionTimestamp})\" = end ]; do :; done'",
    )
    .await;
    await_log(&bed, 0, "it is sealed; key holders run").await;
    bed.run("kubectl scale statefulset holdfast --replicas 0; kubectl delete pvc --all").await;
    bed.run("kubectl scale statefulset holdfast --replicas 4").await;
    for pod in 0..4 {
        await_log(&bed, pod, "If all volumes are lost, restore a backup").await;
    }
}

#[tokio::test]
async fn job_and_deployment_get_their_secrets() {
    let Some(bed) = prepared(&[]).await else { return };
    let flags = "-f $REPOSITORY/cluster-config/helm/values-one-machine.yaml --set webhook.enabled=true,controller.enabled=true";
    // A mistake in the setup is corrected in the values.
    helm(
        &bed,
        &format!("{flags} --set 'cluster.setup.typo\\.hcl=secrets \"x\" {{ type = \"kv-v9\" }}'"),
    )
    .await;
    await_log(&bed, 0, "typo.hcl").await;
    helm(&bed, &format!("{flags} --wait")).await;
    let admin = administrator(&bed).await;
    admin.put_secret("app/db", json!({ "password": "first" })).await;
    bed.run(
        "kubectl label namespace default holdfast.dev/inject=enabled
        kubectl apply -f $REPOSITORY/cluster-config/kubernetes/example.yaml -f $REPOSITORY/tests/tests/system/kubernetes/job.yaml
        kubectl -n default wait --for condition=Complete job/report --timeout 2m
        kubectl -n default rollout status deployment app --timeout 2m",
    )
    .await;
    let job = bed.run("kubectl -n default logs job/report -c report").await;
    assert!(job.starts_with("first{") && job.contains(r#""password":"first""#), "{job}");
    let agents = bed
        .run(
            "kubectl -n default get pods -l job-name -o 'jsonpath={..spec.initContainers[*].name}'",
        )
        .await;
    assert_eq!(agents, "holdfast-agent");
    let size = "kubectl -n default logs -l app.kubernetes.io/name=app -c app";
    bed.until(size, "18 /vault/secrets/db.env").await;
    admin.put_secret("app/db", json!({ "password": "the second" })).await;
    bed.until(size, "23 /vault/secrets/db.env").await;

    bed.until(FROZEN, "true true").await;
    helm(&bed, flags).await;
    admin.write("sys/rotate/ca", json!({ "step": "prepare" })).await;
    bed.until(&format!("{SAVE_CA} | grep -c BEGIN"), "2").await;

    // Neither an application nor the nodes' ordinary token gets an invitation.
    for token in ["-n default app --audience holdfast-node", "holdfast"] {
        let jwt = bed.run(&format!("kubectl create token {token}")).await;
        admin
            .post("auth/kubernetes/login", json!({ "role": "holdfast-node", "jwt": jwt }))
            .await
            .expect(403);
    }
    let jwt = bed.run("kubectl create token holdfast --audience holdfast-node").await;
    let login =
        admin.write("auth/kubernetes/login", json!({ "role": "holdfast-node", "jwt": jwt })).await;
    let node = admin.with_token(login["auth"]["client_token"].as_str().unwrap());
    node.post("sys/cluster/invite/holdfast-1.example.com:8200", json!({})).await.expect(403);

    bed.run("kubectl delete clusterrolebinding holdfast-controller; kubectl rollout restart deployment holdfast-controller").await;
    bed.until(
        "kubectl get events --field-selector reason=Unhealthy | grep holdfast-controller",
        "statuscode: 503",
    )
    .await;
}

#[tokio::test]
async fn release_of_the_last_chart_upgrades_in_place() {
    let Some(bed) = prepared(&["HOLDFAST_RELEASE_IMAGE"]).await else { return };
    let values = "-f values.yaml --set image.tag=last-release";
    bed.run(&format!(
        "git -c safe.directory='*' -C $REPOSITORY archive $(cat $REPOSITORY/xtask/last-release) cluster-config/helm | tar -x
        sed -n '/^server:/,$p' $REPOSITORY/tests/tests/system/kubernetes/production.yaml > values.yaml
        helm install holdfast cluster-config/helm {values}"
    ))
    .await;
    let first = format!("{} --skip-verify", at(0).replace("--ca-cert ca.pem", ""));
    bed.until(&format!("{first} operator init --json | tee keys.json"), "root_token").await;
    let root = bed.run("grep -o '\"root_token\": *\"[^\"]*' keys.json | cut -d '\"' -f 4 | tee .holdfast-token").await;
    bed.until(
        &format!("{first} read --field certificate sys/cluster/authority | tee ca.pem"),
        "CERTIFICATE",
    )
    .await;
    let invite = format!("$({first} write --force --field token sys/cluster/invite)");
    bed.run(&format!(
        "kubectl create secret generic holdfast-invitations --from-literal holdfast-0=none \
            --from-literal holdfast-1={invite} --from-literal holdfast-2={invite}
        kubectl delete pod holdfast-1 holdfast-2 --now
        {first} secrets enable --path secret kv-v2"
    ))
    .await;
    await_pods(&bed, "111").await;
    let admin = bed.service(&bed.run("cat ca.pem").await).await.with_token(&root);
    bed.until(&format!("{} read --field failure_tolerance sys/ha-status", at(0)), "1").await;
    let writer = ServiceWriter::start(&admin).await;

    helm_refuses(&bed, "", &["holders", "setup"]).await;
    // With reused values, the strategy stays OnDelete, and the old image starts under the new chart.
    bed.run(&format!("{HELM} --reuse-values; kubectl delete pod holdfast-0")).await;
    await_pods(&bed, "111").await;
    bed.until(&format!("{} read --field failure_tolerance sys/ha-status", at(0)), "1").await;
    bed.run(&format!("{HELM} -f values.yaml --wait")).await;
    assert_members(&admin, 3).await;
    let images = bed.run("kubectl get pods -o 'jsonpath={..spec.containers[0].image}'").await;
    assert_eq!(images, [concat!("holdfast:", env!("CARGO_PKG_VERSION")); 3].join(" "));

    // After the commands of the guide, its pods join by login too.
    let guide = include_str!("../../../../../docs/guides/kubernetes.md");
    let block =
        guide.split("```sh\n").find(|block| block.contains("policy write holdfast-node")).unwrap();
    let commands = block.split("```").next().unwrap();
    bed.run(&format!("holdfast() {{ command {} \"$@\"; }}\n{commands}", at(1))).await;
    bed.run("kubectl delete pvc/data-holdfast-0 pod/holdfast-0").await;
    await_pods(&bed, "111").await;
    assert_members(&admin, 3).await;
    assert_written(&admin, writer.finish().await).await;
}

/// Lets the pods reach a bucket on loopback, over TLS. Returns the flags for a release with that backup, and without a seal.
async fn backup_flags(bed: &PodBed, bucket: &BucketDouble) -> String {
    let own = rcgen::generate_simple_self_signed(["10.244.0.1".to_owned()]).unwrap();
    let tls = acceptor(&own.cert, &own.signing_key);
    bed.run(&format!(
        "kubectl create secret generic bucket --from-literal ca='{}'",
        own.cert.pem()
    ))
    .await;
    let listener = TcpListener::bind("10.244.0.1:0").await.unwrap();
    let (offered, target) = (listener.local_addr().unwrap(), bucket.url.replace("http://", ""));
    tokio::spawn(async move {
        while let Ok((pod, _)) = listener.accept().await {
            let (pod, mut server) = (tls.accept(pod), TcpStream::connect(&target).await.unwrap());
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut pod.await?, &mut server).await
            });
        }
    });
    format!(
        "-f $REPOSITORY/tests/tests/system/kubernetes/bucket.yaml --set cluster.backup.url={BACKUP_URL},cluster.backup.endpoint=https://{offered}"
    )
}

#[tokio::test]
async fn key_holders_roll_a_release_and_restore_it_into_a_new_one() {
    let Some(bed) = prepared(&[]).await else { return };
    let bucket = BucketDouble::s3().await;
    let flags = backup_flags(&bed, &bucket).await;
    helm(&bed, &flags).await;
    await_log(&bed, 0, "the key holders to unseal the cluster:").await;
    bed.run(SAVE_CA).await;
    approve(&bed, 0).await;
    await_pods(&bed, "111").await;
    let admin = administrator(&bed).await;
    let writer = ServiceWriter::start(&admin).await;

    helm(&bed, &format!("{flags} --set server.podLabels.revision=b")).await;
    for (pod, states) in [(2, "110"), (1, "101"), (0, "011")] {
        await_sealed(&bed, pod).await;
        await_pods(&bed, states).await;
        assert!(evict(&bed, (pod + 1) % 3).await.unwrap_err().contains("disruption budget"));
        approve(&bed, pod).await;
    }
    await_pods(&bed, "111").await;
    let written = writer.finish().await;
    let index = admin.post("secret/data/last", json!({ "data": {} })).await.index();
    until("the archive", Duration::from_secs(60), async || {
        let probe = admin.data("sys/storage/raft/snapshot-auto/probe/continuous").await;
        (probe["archive"]["index"].as_u64() >= index).then_some(()).ok_or(probe)
    })
    .await;

    let saved = format!(
        "{} operator snapshot save - | holdfast operator snapshot verify /dev/stdin",
        at(1)
    );
    bed.run(&saved).await;

    bed.run("helm uninstall holdfast --wait; timeout 40 kubectl delete pvc --all").await;
    helm_refuses(&bed, &format!("{flags} --set cluster.threshold=3"), &["holders"]).await;
    bed.run("kubectl delete configmap holdfast-initial-{holders,setup}").await;
    helm(&bed, &flags).await;
    await_log(&bed, 0, "a restore with cluster.restore=true").await;
    helm(&bed, &format!("{flags} --set cluster.restore=true")).await;
    await_log(&bed, 0, "snapshot restore --bootstrap-key").await;
    bed.run(&format!(
        "{SAVE_CA}; kubectl get secret holdfast-state -o 'jsonpath={{.data.bootstrap\\.key}}' | base64 -d > bootstrap.key
        AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=key {} operator snapshot restore {BACKUP_URL}/ --at latest --endpoint {} --bootstrap-key bootstrap.key --yes",
        at(0),
        bucket.url
    ))
    .await;
    approve(&bed, 0).await;
    for pod in 1..3 {
        await_log(&bed, pod, "waits_for=\"the key holders").await;
    }
    approve(&bed, 0).await;
    // The cluster has the holders and the setup of the backup, whatever the values say.
    bed.run(&helm_refuses(&bed, &flags, &["holders", "setup"]).await).await;
    helm(&bed, &format!("{flags} --wait")).await;
    let admin = administrator(&bed).await;
    assert_members(&admin, 3).await;
    assert_written(&admin, written).await;
}
