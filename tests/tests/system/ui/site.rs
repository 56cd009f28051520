//! What the tests of single pages begin with.

use holdfast_tests::{Browser, Cluster, Http};
use serde_json::Value;

/// One node, a browser, and the API with the root token.
pub(super) struct Site {
    pub(super) browser: Browser,
    pub(super) root: Http,
    pub(super) cluster: Cluster,
}

impl Site {
    /// Nobody is signed in yet.
    pub(super) async fn start() -> Self {
        let cluster = Cluster::ready(1).await;
        Self { browser: Browser::start().await, root: cluster.root(1), cluster }
    }

    pub(super) async fn sign_in(&self, token: &str) {
        self.browser.sign_in(&self.cluster.nodes[0].api, token, "").await;
    }

    /// Writes a policy, and signs in with a token that has it.
    pub(super) async fn sign_in_with(&self, name: &str, policy: &str) {
        self.sign_in(&self.root.token_with_policy(name, policy).await).await;
    }

    pub(super) async fn open(&self, page: &str) {
        let api = &self.cluster.nodes[0].api;
        self.browser.open(&format!("{api}/ui/{page}")).await;
    }

    pub(super) async fn write(&self, path: &str, body: Value) -> Value {
        self.root.write(path, body).await
    }

    pub(super) async fn data(&self, path: &str) -> Value {
        self.root.data(path).await
    }
}
