//! Requests that must succeed, with which tests prepare a cluster and look at it. They panic otherwise.

use crate::Http;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

impl Http {
    /// The text of a page below `/ui/`, in a session with this token.
    pub async fn page(&self, token: &str, page: &str) -> String {
        let session = URL_SAFE_NO_PAD.encode(json!({ "t": token }).to_string());
        let cookies = format!("holdfast={session}; __Host-holdfast={session}");
        self.with_header("cookie", &cookies).get(&format!("../ui/{page}")).await.text
    }

    /// Sends a POST request that must get a status of 2xx. Returns the body.
    pub async fn write(&self, path: &str, body: Value) -> Value {
        let answer = self.post(path, body).await;
        assert!(answer.status.is_success(), "{path}: {}", answer.text);
        answer.body
    }

    /// Sends a GET request that must get the status 200. Returns the member `data`.
    pub async fn data(&self, path: &str) -> Value {
        self.get(path).await.expect(200).body["data"].take()
    }

    /// Mounts a secrets engine at the path that is the name of its type.
    pub async fn mount(&self, kind: &str) {
        self.post(&format!("sys/mounts/{kind}"), json!({ "type": kind })).await.expect(204);
    }

    /// Enables an auth method at the path that is the name of its type.
    pub async fn enable_auth(&self, kind: &str) {
        self.post(&format!("sys/auth/{kind}"), json!({ "type": kind })).await.expect(204);
    }

    /// Enables the audit device `file`.
    pub async fn enable_audit(&self, file_path: &str) {
        let device = json!({ "type": "file", "options": { "file_path": file_path } });
        self.post("sys/audit/file", device).await.expect(204);
    }

    /// Writes a secret to the KV v2 mount `secret/`.
    pub async fn put_secret(&self, path: &str, data: Value) {
        self.post(&format!("secret/data/{path}"), json!({ "data": data })).await.expect(200);
    }

    /// Writes an ACL policy.
    pub async fn write_policy(&self, name: &str, rules: &str) {
        let path = format!("sys/policies/acl/{name}");
        self.post(&path, json!({ "policy": rules })).await.expect(204);
    }

    /// Creates a child token with these parameters.
    pub async fn create_token(&self, parameters: Value) -> String {
        let made = self.post("auth/token/create", parameters).await.expect(200);
        made.body["auth"]["client_token"].as_str().expect("a token").to_owned()
    }

    /// Writes an ACL policy, and creates a child token with it.
    pub async fn token_with_policy(&self, name: &str, rules: &str) -> String {
        self.write_policy(name, rules).await;
        self.create_token(json!({ "policies": [name] })).await
    }
}
