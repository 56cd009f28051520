//! Generates a role, and requests for the names or claims that it binds.

use super::{Caller, Choices, Decision, REQUESTS};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fastrand::Rng;
use rcgen::{KeyPair, SigningKey as _};
use serde::Deserialize;
use serde_json::{Map, Value, json};

#[derive(Deserialize)]
pub(super) struct RoleKind {
    pub(super) name: String,
    /// The paths that delete the previous role, write the next, and use it.
    paths: [String; 3],
    settings: Choices,
    /// The fields of a request, or the claims of a login.
    request: Choices,
    /// JSON pointers to the parts of a response that must be equal. An empty list counts as absent.
    #[serde(default)]
    granted: Vec<String>,
}

impl RoleKind {
    pub(super) async fn decide(
        &self,
        rng: &mut Rng,
        root: &Caller,
        applicant: &Caller,
        key: &KeyPair,
    ) -> Vec<Decision> {
        let [previous, role, path] = &self.paths;
        let settings = Value::from(self.settings.draw(rng));
        // The applicant's entity has this policy of an earlier seed.
        root.prepare("DELETE", "sys/policies/acl/p2", None).await;
        root.prepare("DELETE", previous, None).await;
        root.prepare("POST", role, Some(settings.clone())).await;
        let mut decisions = Vec::new();
        for _ in 0..REQUESTS {
            let fields = self.request.draw(rng);
            let request = Value::from(fields.clone());
            let body = if path.ends_with("/login") {
                json!({ "role": "r", "jwt": jwt(fields, key) })
            } else {
                request.clone()
            };
            let responses = applicant.send("POST", path, Some(body)).await;
            let [vault, ours] = responses.each_ref().map(|one| &one.body["errors"]);
            decisions.push(Decision {
                description: format!(
                    "{request} under {settings}; Vault: {vault}; Holdfast: {ours}"
                ),
                granted: responses.map(|one| {
                    let parts = self.granted.iter().map(|part| {
                        one.body.pointer(part).cloned().filter(|value| *value != json!([]))
                    });
                    one.status.is_success().then(|| parts.collect())
                }),
            });
        }
        decisions
    }
}

fn jwt(mut claims: Map<String, Value>, key: &KeyPair) -> String {
    claims.insert("nbf".to_owned(), 1.into());
    claims.insert("exp".to_owned(), (1_u64 << 33).into());
    let parts = [json!({ "alg": "EdDSA" }), claims.into()];
    let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = key.sign(signed.as_bytes()).expect("a signature");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}
