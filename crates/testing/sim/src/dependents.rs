//! A workload of requests that depend on each other, each sent to a random node. Tokens get children and leases just
//! before and while they are revoked, which `relations` judges. A rotated CRL must have every acknowledged revocation.

use crate::cluster::Cluster;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_workload::{Exchange, Nodes as _, Request, Rng, Secret, SetupError, Verb, insist};
use serde_json::{Value as Json, json};

const POLICY: &str = r#"path "pki/issue/leased" { capabilities = ["update"] }
path "auth/token/create" { capabilities = ["update"] }"#;

/// Creates the CA. Signatures with Ed25519 are deterministic.
pub(crate) async fn enable(cluster: &Cluster) -> Result<(), SetupError> {
    let role = json!({ "allow_any_name": true, "key_type": "ed25519", "ttl": "1h", "generate_lease": true });
    for (path, body) in [
        ("sys/mounts/pki", json!({ "type": "pki", "config": { "max_lease_ttl": "8760h" } })),
        (
            "pki/root/generate/internal",
            json!({ "common_name": "ca", "key_type": "ed25519", "ttl": "8760h" }),
        ),
        ("pki/config/crl", json!({ "auto_rebuild": true })),
        ("pki/roles/leased", role),
        ("sys/policies/acl/dependents", json!({ "policy": POLICY })),
    ] {
        let request = Request::write(path, Some(&cluster.root_token()), body);
        insist(cluster, &cluster.ids(), request).await?;
    }
    Ok(())
}

struct DependentClient {
    cluster: Cluster,
    rng: Rng,
    root: Secret,
    /// The serial numbers that were revoked with `root`. A restore takes revocations back, and revokes that token.
    revoked: Vec<String>,
}

/// A round ends at the first request that fails.
pub(crate) async fn run(cluster: Cluster) {
    let mut client = DependentClient {
        rng: Rng::new(cluster.setup.seed, "dependents"),
        root: cluster.root_token(),
        revoked: Vec::new(),
        cluster,
    };
    loop {
        tokio::time::sleep(client.cluster.paced(client.rng.number(400..1600))).await;
        let root = client.cluster.root_token();
        if root.expose() != client.root.expose() {
            (client.root, client.revoked) = (root, Vec::new());
        }
        if client.rng.percent(50) {
            client.revoke_token().await;
        } else {
            client.revoke_certificate().await;
        }
    }
}

impl DependentClient {
    async fn send(&self, request: Request) -> Option<Json> {
        let node = self.rng.pick(&self.cluster.ids())?;
        match self.cluster.exchange(node, request).await {
            Exchange::Answered(response) if response.is_ok() => Some(response.body),
            _ => None,
        }
    }

    async fn write(&self, token: &Secret, path: &str, body: Json) -> Option<Json> {
        self.send(Request::write(path, Some(token), body)).await
    }

    async fn child(&self, parent: &Secret, ttl: &str) -> Option<Secret> {
        let body = json!({ "policies": ["dependents"], "ttl": ttl });
        let created = self.write(parent, "auth/token/create", body).await?;
        Some(Secret::new(created["auth"]["client_token"].as_str()?))
    }

    async fn issue(&self, token: &Secret) -> Option<Json> {
        self.write(token, "pki/issue/leased", json!({ "common_name": "a" })).await
    }

    async fn revoke_token(&self) -> Option<()> {
        let token = self.child(&self.root, self.rng.pick(&["1s", "1h", "1h"])?).await?;
        let user = self.rng.pick(&[self.child(&token, "1h").await?, token.clone()])?;
        self.issue(&user).await?;
        let path = self.rng.pick(&["auth/token/revoke", "auth/token/revoke-orphan"])?;
        let (revoked, ..) = tokio::join!(
            self.write(&self.root, path, json!({ "token": token.expose() })),
            self.issue(&user),
            self.child(&user, "1h"),
            self.write(&user, "cubbyhole/late", json!({ "a": "b" })),
        );
        revoked.map(|_| self.cluster.operator.count("revocation-with-leases"))
    }

    async fn revoke_certificate(&mut self) -> Option<()> {
        let issued = self.issue(&self.root).await?;
        let serial = issued["data"]["serial_number"].as_str()?;
        self.write(&self.root, "pki/revoke", json!({ "serial_number": serial })).await?;
        self.revoked.push(serial.replace(':', ""));
        self.write(&self.root, "pki/crl/rotate", json!({})).await?;
        let read = |path| self.send(Request::new(Verb::Read, path, Some(&self.root)));
        let crl = read("pki/cert/crl").await?;
        // The CRL is public, so only this shows that no snapshot was restored.
        read("auth/token/lookup-self").await?;
        let lines = crl["data"]["certificate"].as_str()?.lines();
        let encoded: String = lines.filter(|line| !line.starts_with('-')).collect();
        let der = hex::encode(STANDARD.decode(encoded).ok()?);
        self.cluster.operator.count("crl-rotation");
        let missing = self.revoked.iter().find(|serial| !der.contains(*serial))?;
        self.cluster
            .report("crl", format!("a rotated CRL lacks the acknowledged revocation of {missing}"));
        Some(())
    }
}
