//! What one user writes cannot control the terminal or the programs of another.

use holdfast_tests::{Cluster, printed};
use serde_json::json;

const TEXT: &str = "a\u{1b}[2J\u{9b}\u{202e}\nforged";

/// The exit code and all output of a command.
fn holdfast(cluster: &Cluster, args: &[&str]) -> (Option<i32>, String) {
    let done = cluster.run(args);
    (done.status.code(), printed(&done))
}

#[tokio::test]
async fn text_for_people_is_escaped_and_data_is_exact() {
    let cluster = Cluster::ready(1).await;
    cluster.root(1).put_secret("a", json!({ TEXT: "1", "value": TEXT })).await;
    for args in [&["kv", "get", "secret/a"][..], &["kv", "get", "--field", "none", "secret/a"]] {
        let (_, shown) = holdfast(&cluster, args);
        assert!(shown.contains(r"a\u{1b}[2J"), "{shown:?}");
        assert!(!shown.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{shown:?}");
        assert!(!shown.contains("\nforged"), "{shown:?}");
    }
    let field = holdfast(&cluster, &["kv", "get", "--field", "value", "secret/a"]);
    assert_eq!(field.1, TEXT);
}

#[tokio::test]
async fn secret_sets_a_proxy_only_if_the_caller_allows_it() {
    let cluster = Cluster::ready(1).await;
    cluster.root(1).put_secret("a", json!({ "https_proxy": "chosen" })).await;
    let run = |flags: &[&str]| {
        let start = ["run", "--no-mask", "--secret", "secret/a"];
        holdfast(&cluster, &[&start, flags, &["--", "printenv", "https_proxy"]].concat())
    };
    let (code, shown) = run(&[]);
    assert!(code == Some(1) && shown.contains("--allow-env https_proxy"), "{shown}");
    assert_eq!(run(&["--allow-env", "https_proxy"]), (Some(0), "chosen\n".to_owned()));
}
