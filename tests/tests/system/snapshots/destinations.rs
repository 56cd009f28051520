//! One suite for every kind of destination, and what a restore does when a bucket has lost or hidden files.

use super::continuous::{SCHEDULE, assert_refused, put, recovered, status, value};
use holdfast_doubles::buckets::{BucketDouble, error};
use holdfast_tests::{Azurite, Cluster, Seaweed, binary, client_program, eventually};
use serde_json::{Value as Json, json};
use std::path::Path;

/// With characters that URLs and signatures must encode.
const FOLDER: &str = "env=prod/a b+c";
/// More than a page of a listing.
const OTHER_FILES: u32 = 1100;

struct Destination {
    /// The settings of a schedule that saves to [`FOLDER`].
    settings: Json,
    /// The location of that folder for the CLI, and its flags.
    source: Vec<String>,
}

/// Saves a snapshot now. Returns its URL.
async fn save(cluster: &Cluster, name: &str) -> String {
    let root = cluster.root(1);
    let index = root.post(&format!("{SCHEDULE}/run/{name}"), json!({})).await.expect(204).index();
    let read = async || root.get(&format!("{SCHEDULE}/status/{name}")).await.body["data"].take();
    holdfast_tests::until("a snapshot", std::time::Duration::from_secs(120), async || {
        // One that had begun before ends without a successor.
        let status = read().await;
        if status["snapshot_url"] == "" && status["last_snapshot_index"].as_u64() < index {
            root.post(&format!("{SCHEDULE}/run/{name}"), json!({})).await;
        }
        match status["last_snapshot_index"].as_u64() >= index && status["snapshot_url"] == "" {
            true => Ok(status["last_snapshot_url"].as_str().unwrap().to_owned()),
            false => Err(status),
        }
    })
    .await
}

/// The start of names that sort right after the anchor of this base.
fn after_anchor(base: &str) -> String {
    let parts = Vec::from_iter(base.trim_end_matches(".snap").rsplit('-'));
    format!("{FOLDER}/holdfast-main.{}/{}+", parts[0], parts[2])
}

/// A schedule that counts deletes its own snapshots, and no others.
async fn second_schedule(cluster: &Cluster, destination: &Destination) {
    let source = Vec::from_iter(destination.source.iter().map(String::as_str));
    let command =
        async |words: &[&str]| cluster.snapshot(&[words, &source].concat()).await.unwrap();
    let mut counted = destination.settings.clone();
    counted["interval"] = "24h".into();
    cluster.root(1).post(&format!("{SCHEDULE}/config/counted"), counted.clone()).await.expect(204);
    save(cluster, "counted").await;
    let kept = save(cluster, "counted").await;
    let listed = command(&["list"]).await;
    let urls =
        Vec::from_iter(listed.as_array().unwrap().iter().map(|one| one["url"].as_str().unwrap()));
    assert!(urls.len() == 2 && urls.iter().any(|url| kept.ends_with(url)), "{listed}");
    // Its newer snapshots in a folder with a longer name would make `latest` fail.
    (counted["path_prefix"], counted["file_prefix"]) =
        (format!("{FOLDER}-eu").into(), "holdfast-main".into());
    cluster.root(1).post(&format!("{SCHEDULE}/config/counted"), counted).await.expect(204);
    save(cluster, "counted").await;
    assert_eq!(command(&["list"]).await.as_array().unwrap().len(), 2);
    cluster.root(1).delete(&format!("{SCHEDULE}/config/counted")).await.expect(204);
}

async fn suite(cluster: &Cluster, destination: &Destination, add_files: impl AsyncFnOnce(String)) {
    let source = Vec::from_iter(destination.source.iter().map(String::as_str));
    let command =
        async |words: &[&str]| cluster.snapshot(&[words, &source].concat()).await.unwrap();
    cluster.back_up_continuously(destination.settings.clone()).await.unwrap();
    let first = put(cluster, 1).await;

    second_schedule(cluster, destination).await;
    for number in 0..20 {
        let large = json!({ "text": "x".repeat(900_000) });
        cluster.root(1).post(&format!("numbered/{number}"), large).await.expect(204);
    }
    let base = save(cluster, "main").await;
    add_files(after_anchor(&base)).await;
    put(cluster, 2).await;
    assert!(
        command(&["verify", "--at=latest"]).await["bytes"].as_u64() > Some(17 << 20),
        "the base has one part"
    );
    command(&["restore", "--at", &first, "--mount=secret", "--to=first", "--yes"]).await;
    assert_eq!(value(cluster, "first").await, 1);
    let probe = cluster.root(1).get(&format!("{SCHEDULE}/probe/main")).await.body;
    assert!(probe["data"]["error"] == "" && probe["data"]["archive"]["index"].is_u64(), "{probe}");
    let status = status(cluster).await;
    assert_eq!(
        json!([status["archive_gaps"], status["archive_damage"], status["last_retention_warning"]]),
        json!([0, "", ""])
    );

    let mut new = Cluster::uninitialized(1).await;
    new.nodes[0].variables.clone_from(&cluster.nodes[0].variables);
    new.leader().await;
    new.snapshot(&[&["restore", "--at=latest", "--yes"], &source[..]].concat()).await.unwrap();
    new.unseal_restored(cluster.keys.clone()).await.unwrap();
    assert_eq!(value(&new, "secret").await, 2);
    new.root(1).get("numbered/19").await.expect(200);
}

fn source(location: String, endpoint: &str) -> Vec<String> {
    vec![location, format!("--endpoint={endpoint}")]
}

#[tokio::test]
async fn directory_passes_the_suite() {
    let cluster = Cluster::ready(1).await;
    let root = cluster.nodes[0].data.join("backups");
    let destination = Destination {
        settings: json!({ "path_prefix": FOLDER }),
        source: vec![root.join(FOLDER).display().to_string()],
    };
    suite(&cluster, &destination, async |prefix| {
        (0..OTHER_FILES).for_each(|number| {
            std::fs::write(root.join(format!("{prefix}{number}")), "x").unwrap()
        });
    })
    .await;
}

#[tokio::test]
async fn outside_store_seaweedfs_passes_the_suite() {
    let Some(programs) = client_program("HOLDFAST_SEAWEEDFS") else {
        return;
    };
    let program = Path::new(&programs).join("weed");
    let (s3, cluster) = tokio::join!(Seaweed::start(&program), Cluster::ready(1));
    let s3 = s3.unwrap();
    let mut settings = s3.schedule(FOLDER);
    settings["aws_s3_region"] = "RegionOne".into();
    let destination =
        Destination { settings, source: source(format!("s3://backups/{FOLDER}"), &s3.endpoint) };
    suite(&cluster, &destination, async |prefix| {
        for number in 0..OTHER_FILES {
            s3.send(reqwest::Method::PUT, &format!("{prefix}{number}")).await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn outside_store_azurite_passes_the_suite() {
    let Some(program) = client_program("HOLDFAST_AZURITE") else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let (azure, cluster) = tokio::join!(Azurite::start(&program, dir.path()), Cluster::ready(1));
    let azure = azure.unwrap();
    let destination = Destination {
        settings: azure.schedule(FOLDER),
        source: source(Azurite::location(FOLDER), &azure.endpoint),
    };
    suite(&cluster, &destination, async |prefix| {
        for number in 0..OTHER_FILES {
            azure.add_file(&format!("{prefix}{number}")).await.unwrap();
        }
    })
    .await;
    let mut wrong =
        cluster.snapshot_command(&["list", &destination.source[0], &destination.source[1]]);
    let said =
        String::from_utf8(wrong.env("AZURE_STORAGE_KEY", "d3Jvbmc=").output().unwrap().stderr)
            .unwrap();
    assert!(
        said.contains("Authoriz")
            && said.contains("AZURE_STORAGE_KEY")
            && !said.contains("d3Jvbmc"),
        "{said}"
    );
}

#[tokio::test]
async fn double_of_google_passes_the_suite() {
    let (google, mut cluster) = (BucketDouble::google().await, Cluster::ready(1).await);
    let (key, file) = (google.key_file(), cluster.dir().join("key.json"));
    std::fs::write(&file, &key).unwrap();
    cluster.node(1).variables.push(("GOOGLE_APPLICATION_CREDENTIALS".into(), file.into()));
    let settings = json!({
        "storage_type": "google-gcs", "google_gcs_bucket": "backups", "path_prefix": format!("{FOLDER}/"),
        "google_endpoint": google.url, "google_service_account_key": key,
    });
    let destination =
        Destination { settings, source: source(format!("gs://backups/{FOLDER}"), &google.url) };
    suite(&cluster, &destination, async |prefix| {
        (0..OTHER_FILES).for_each(|number| {
            google.state().write(&format!("{prefix}{number}"), Some(Vec::new()))
        });
    })
    .await;
    let (root, config) = (cluster.root(1), format!("{SCHEDULE}/config/main"));
    assert!(!root.get(&config).await.text.contains("PRIVATE KEY"));
    root.post(&config, json!({ "google_endpoint": "https://thief.example" })).await.expect(400);
    let field = "google_service_account_key";
    let refusal = root.post(&config, json!({ field: "{" })).await.expect(400);
    assert!(refusal.text.contains(field), "{}", refusal.text);
}

fn in_double(double: &BucketDouble) -> Json {
    json!({
        "storage_type": "aws-s3", "aws_s3_bucket": "backups", "path_prefix": "prod", "aws_s3_endpoint": double.url,
        "aws_access_key_id": "a", "aws_secret_access_key": "b",
    })
}

/// The index that `verify` reaches, and its messages.
fn verify(cluster: &Cluster, double: &BucketDouble, args: &[&str]) -> (Option<u64>, String) {
    let mut command = cluster.snapshot_command(
        &[&["verify", "s3://backups/prod", "--endpoint", &double.url], args].concat(),
    );
    let done = tokio::task::block_in_place(|| command.output()).unwrap();
    let shown: Json = serde_json::from_slice(&done.stdout).unwrap_or_default();
    (
        shown["index"].as_u64().filter(|_| done.status.success()),
        String::from_utf8(done.stderr).unwrap(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_is_the_same_state_whatever_is_hidden_or_damaged() {
    let (s3, mut cluster) = (BucketDouble::s3().await, Cluster::ready(1).await);
    cluster.back_up_continuously(in_double(&s3)).await.unwrap();
    put(&cluster, 1).await;
    save(&cluster, "main").await;
    put(&cluster, 2).await;
    cluster.node(1).kill();
    let (latest, whole) =
        (verify(&cluster, &s3, &["--at=latest"]).0.unwrap(), s3.state().files.clone());
    let [base, anchor, segment, all] = [".snap", ".anchor", ".seg", ""].map(|end| {
        let names = s3.state().names(end);
        names[if end.is_empty() { 0 } else { names.len() - 1 }..].to_vec()
    });
    let garbage = Some(b"garbage".to_vec());
    for (names, content, keeps_versions, warning) in [
        (&segment, &None, true, "delete marker"),
        (&all, &None, true, "delete marker"),
        (&all, &garbage, true, "overwritten"),
        (&base, &garbage, false, "an earlier base is used"),
        (&anchor, &garbage, false, "an earlier base is used"),
    ] {
        s3.state().files.clone_from(&whole);
        for name in names {
            s3.state().files.retain(|known, _| keeps_versions || known != name);
            s3.state().write(name, content.clone());
        }
        let (index, said) = verify(&cluster, &s3, &["--at=latest"]);
        assert!(index == Some(latest) && said.contains(warning), "{names:?}: {said}");
    }

    s3.state().files.clone_from(&whole);
    s3.state().fault = Some(Box::new(|request| {
        request.query.contains_key("versions").then(|| (403, error("AccessDenied")))
    }));
    let (index, said) = verify(&cluster, &s3, &["--at=latest"]);
    assert!(index == Some(latest) && said.contains("s3:ListBucketVersions"), "{said}");
    s3.state().page = 1;
    s3.state().fault = Some(Box::new(|request| {
        request.query.contains_key("continuation-token").then(|| (200, error("InternalError")))
    }));
    let (index, said) = verify(&cluster, &s3, &["--at=latest"]);
    assert!(index.is_none() && said.contains("not whole"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_in_one_folder_always_need_a_choice() {
    let (s3, mut first) = (BucketDouble::s3().await, Cluster::ready(1).await);
    first.back_up_continuously(in_double(&s3)).await.unwrap();
    first.node(1).kill();
    let second = recovered(&first, &["s3://backups/prod", "--endpoint", &s3.url]).await;
    for path in ["sys/outbound/resume".to_owned(), format!("{SCHEDULE}/config/main")] {
        second.root(1).write(&path, json!({})).await;
    }
    eventually("the successor's base", async || s3.state().names(".anchor").len() > 1).await;
    let listed =
        second.snapshot(&["list", "s3://backups/prod", "--endpoint", &s3.url]).await.unwrap();
    let spans = listed.as_array().unwrap().iter().map(|one| &one["restorable"]);
    let span = spans.max_by_key(|span| span["until"].as_str()).unwrap();
    let (at, timeline) = (span["until"].as_str().unwrap(), span["timeline"].as_str().unwrap());
    let (index, said) = verify(&second, &s3, &["--at", at]);
    assert!(index.is_none() && said.contains(timeline) && said.contains("--timeline"), "{said}");
    assert!(verify(&second, &s3, &["--at", at, "--timeline", timeline]).0.is_some());
    assert!(verify(&second, &s3, &["--at=latest"]).0.is_none());
    for location in ["azure://a/b", "az://acme", "az://acme/b/c?sig=x"] {
        assert_refused(&second, &["list", location, "--endpoint", &s3.url], &["az://ACCOUNT"])
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_deletion_is_a_warning() {
    let (s3, cluster) = (BucketDouble::s3().await, Cluster::ready(1).await);
    s3.state().fault = Some(Box::new(|request| {
        (request.method == "DELETE").then(|| (403, error("AccessDenied")))
    }));
    let mut settings = in_double(&s3);
    settings["interval"] = "1h".into();
    cluster.root(1).post(&format!("{SCHEDULE}/config/main"), settings).await.expect(204);
    save(&cluster, "main").await;
    save(&cluster, "main").await;
    assert_refused(&cluster, &["schedule", "set", "main", "--every=2h"], &["leader's own disk"])
        .await;
    let status = status(&cluster).await;
    assert!(
        status["last_snapshot_error"] == ""
            && status["last_retention_warning"].to_string().contains("AccessDenied"),
        "{status}"
    );
}

/// Two servers that are one store, which no setting shows.
#[tokio::test(flavor = "multi_thread")]
async fn schedules_that_meet_in_a_listing_delete_nothing() {
    let (s3, cluster) = (BucketDouble::s3().await, Cluster::ready(1).await);
    cluster.back_up_continuously(in_double(&s3)).await.unwrap();
    let mut daily = in_double(&s3.alias().await);
    (daily["interval"], daily["file_prefix"]) = ("24h".into(), "holdfast-main".into());
    cluster.root(1).post(&format!("{SCHEDULE}/config/daily"), daily).await.expect(204);
    let base = save(&cluster, "main").await;
    save(&cluster, "daily").await;
    assert!(s3.state().names(".snap").iter().any(|name| base.ends_with(name)));
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_of_the_last_release_is_continued_and_restored() {
    let Some(release) = client_program("HOLDFAST_RELEASE_BIN") else {
        return;
    };
    let (s3, mut cluster) = (BucketDouble::s3().await, Cluster::configured(1));
    cluster.node(1).binary = release;
    let mut cluster = cluster.made_ready().await;
    let mut settings = in_double(&s3);
    settings["file_prefix"] = "vault-snapshot".into();
    cluster.back_up_continuously(settings.clone()).await.unwrap();
    // That release accepts a second schedule with the same files.
    (settings["interval"], settings["retain"]) = ("24h".into(), 100.into());
    let daily = format!("{SCHEDULE}/config/daily");
    cluster.root(1).post(&daily, settings).await.expect(204);
    save(&cluster, "daily").await;
    let (first, anchors) = (put(&cluster, 1).await, s3.state().names(".anchor"));

    cluster.node(1).kill();
    cluster.node(1).binary = binary();
    cluster.start_unsealed(1).await;
    eventually("the new format", async || {
        cluster.root(1).get("sys/cluster/status").await.body["data"]["answered_by"]["data_format"]
            != 18
    })
    .await;
    put(&cluster, 2).await;
    let before = s3.state().names("");
    cluster.root(1).post(&daily, json!({ "retain": 1, "prune": true })).await.expect(204);
    save(&cluster, "daily").await;
    put(&cluster, 3).await;
    let after = s3.state().names("");
    assert!(before.iter().chain(&anchors).all(|name| after.contains(name)));
    let status = status(&cluster).await;
    assert!(
        status["archive_gaps"] == 0
            && status["last_retention_warning"].to_string().contains("schedule daily"),
        "{status}"
    );

    let source = ["s3://backups/prod", "--endpoint", &s3.url];
    let partial = ["restore", "--at", &first, "--mount=secret", "--to=first", "--yes"];
    cluster.snapshot(&[&partial[..], &source].concat()).await.unwrap();
    assert_eq!(value(&cluster, "first").await, 1);
    assert_eq!(value(&recovered(&cluster, &source).await, "secret").await, 3);
}
