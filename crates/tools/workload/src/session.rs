//! What the clients of a workload share.

use crate::canary_text::CanaryText;
use crate::client::Client;
use crate::exchange::{Nodes, Response, Secret};
use crate::knowledge::{Keys, Tokens, sample};
use crate::plan::Plan;
use crate::recorder::Recorder;
use holdfast_check::{Consistency, Seen};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// Tokens and credentials whose text must not appear anywhere. More would make the search slow.
const CANARIES_MAX: usize = 2_048;

/// What the clients of a workload share.
pub(crate) struct Session {
    pub(crate) nodes: Arc<dyn Nodes>,
    pub(crate) recorder: Recorder,
    pub(crate) plan: Plan,
    pub(crate) keys: Keys,
    pub(crate) tokens: Mutex<Tokens>,
    pub(crate) stopping: AtomicBool,
    /// Canaries written to cubbyholes and read back.
    pub(crate) cubbyholes: AtomicU64,
    pub(crate) canary_text: CanaryText,
    pub(crate) tokens_created: AtomicU64,
    /// Highest index in any response.
    pub(crate) latest: AtomicU64,
}

impl Session {
    pub(crate) fn new(nodes: Arc<dyn Nodes>, plan: Plan, recorder: Recorder) -> Self {
        Self {
            nodes,
            recorder,
            keys: Keys::new(plan.operations_per_key),
            tokens: Mutex::default(),
            stopping: AtomicBool::new(false),
            cubbyholes: AtomicU64::new(0),
            canary_text: CanaryText::new(plan.seed),
            tokens_created: AtomicU64::new(0),
            latest: AtomicU64::new(0),
            plan,
        }
    }

    pub(crate) fn client(&self) -> Client<'_> {
        Client::new(self)
    }

    /// A name with the canary.
    pub(crate) fn name(&self, what: &str) -> String {
        self.canary_text.name(what)
    }

    /// The secret that tokens may read, and its value.
    pub(crate) fn probe(&self) -> (String, String) {
        let path = format!("{}/data/{}", self.name("kv"), self.name("probe"));
        (path, self.canary_text.value(0))
    }

    /// The requests that prepare the cluster. They can be repeated.
    pub(crate) fn preparations(&self) -> [(String, Json); 5] {
        let (probe, value) = self.probe();
        let policy = format!(
            "path \"{probe}\" {{ capabilities = [\"read\"] }}\n\
             path \"auth/token/create\" {{ capabilities = [\"update\"] }}\n"
        );
        let engine = self.plan.kv_plugin.as_deref().unwrap_or("kv");
        let kv = json!({ "type": engine, "options": { "version": "2" } });
        let role = json!({ "role_id": self.name("role"), "secret_id_num_uses": 1 });
        [
            (format!("sys/mounts/{}", self.name("kv")), kv),
            (self.path("sys/policies/acl"), json!({ "policy": policy })),
            ("sys/auth/approle".to_owned(), json!({ "type": "approle" })),
            (self.path("auth/approle/role"), role),
            (probe, json!({ "data": { "value": value } })),
        ]
    }

    /// The policy or role of the workload.
    pub(crate) fn path(&self, folder: &str) -> String {
        format!("{folder}/{}", self.name("workload"))
    }

    /// All patterns that must not appear anywhere: canaries, the root token, tokens and credentials.
    pub(crate) fn canaries(&self) -> Vec<Vec<u8>> {
        let tokens = self.tokens.lock();
        let created: Vec<&Secret> = tokens
            .valid
            .iter()
            .chain(&tokens.revoked)
            .map(|token| &token.secret)
            .chain(tokens.credentials.iter().map(|one| &one.secret))
            .collect();
        let created = sample(&created, CANARIES_MAX).map(|secret| secret.canary());
        let mut canaries: Vec<Vec<u8>> = self.canary_text.canaries().into();
        canaries.push(self.nodes.root_token().canary());
        canaries.extend(created);
        canaries
    }

    /// The result of a read of a secret; `None` if the body is invalid.
    pub(crate) fn read_secret(
        &self,
        response: &Response,
        consistency: Consistency,
    ) -> Option<Seen> {
        let data = response.data();
        let version = data["metadata"]["version"].as_u64();
        if response.status == 404 {
            // With metadata the version was deleted, without it the secret never existed.
            let version = Some(version.unwrap_or(0));
            return response
                .is_valid_miss(consistency)
                .then(|| Seen { version, ..response.seen() });
        }
        let value = self.canary_text.number(data["data"]["value"].as_str()?)?;
        Some(Seen { version: Some(version?), value: Some(value), ..response.seen() })
    }
}
