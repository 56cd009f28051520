//! Asks a Kubernetes API server about service accounts, and creates tokens and objects there.

mod document;
mod objects;
mod secrets;
mod selector;

pub use document::{DOCUMENT_LIMITS, document};
pub use objects::{Error as ObjectError, Grant, Object, ObjectKind, Token};
pub use secrets::Namespace;
pub use selector::Selector;

use crate::http::{Error, Request};
use crate::outbound::Filter;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use url::Url;
use zeroize::Zeroizing;

/// Where a pod finds its own token and the cluster's CA certificate.
const OWN: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A Kubernetes cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Cluster {
    /// The base URL of the API server.
    pub host: String,
    /// Trusted CA certificates; empty for those of the operating system.
    pub ca_pem: String,
    /// The token for requests; empty if the reviewed token is used.
    pub token: Zeroizing<String>,
    /// Use the CA certificate and the token of the pod in which this process runs, if the others are empty. For tenants
    /// only with `outbound.tenant_pod_token`.
    pub local: bool,
}

/// A service account whose token is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAccount {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its unique id.
    pub uid: String,
}

impl Cluster {
    /// The service account of a token; `None` if the token is not valid for any of the audiences.
    pub async fn review(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<ServiceAccount>, Error> {
        let mut spec = json!({ "token": token });
        if !audiences.is_empty() {
            spec["audiences"] = json!(audiences);
        }
        let review = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": spec,
        });
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        let request = Request::post(self.url(path)).json(&review).idempotent();
        let (request, by_itself) = self.authorised(request, token).await;
        let answer = request.send().await?;
        if by_itself && matches!(answer.status, 401 | 403) {
            if self.local && !self.may_use_pod() {
                tracing::warn!(
                    setting = "outbound.tenant_pod_token",
                    "token review refused; a tenant without token_reviewer_jwt does not get the pod's token"
                );
            }
            return Ok(None);
        }
        let status = answer.successful()?.json::<Json>()?["status"].take();
        let valid_for = status["audiences"].as_array().cloned().unwrap_or_default();
        // An API server that ignores audiences answers without them.
        let is_meant = audiences.is_empty()
            || audiences.iter().any(|audience| valid_for.iter().any(|other| other == audience));
        if status["authenticated"] != true || !is_meant {
            return Ok(None);
        }
        let user = &status["user"];
        let name = user["username"].as_str().unwrap_or_default();
        let account = name.strip_prefix("system:serviceaccount:");
        let account = account.and_then(|account| account.split_once(':'));
        Ok(account.map(|(namespace, name)| ServiceAccount {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: user["uid"].as_str().unwrap_or_default().to_owned(),
        }))
    }

    /// The labels of a namespace. `token` is used if there is no other.
    pub async fn labels(
        &self,
        token: &str,
        namespace: &str,
    ) -> Result<BTreeMap<String, String>, Error> {
        let request = Request::get(self.url(&format!("/api/v1/namespaces/{namespace}")));
        let answer = self.authorised(request, token).await.0.send().await?;
        let mut found = answer.successful()?.json::<Json>()?;
        let labels = found["metadata"]["labels"].take();
        Ok(serde_json::from_value(labels).unwrap_or_default())
    }

    /// The annotations of a service account. `token` is used if there is no other.
    pub async fn annotations(
        &self,
        token: &str,
        account: &ServiceAccount,
    ) -> Result<BTreeMap<String, String>, Error> {
        let ServiceAccount { namespace, name, .. } = account;
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}");
        let request = Request::get(self.url(&path));
        let answer = self.authorised(request, token).await.0.send().await?;
        let mut found = answer.successful()?.json::<Json>()?;
        let annotations = found["metadata"]["annotations"].take();
        Ok(serde_json::from_value(annotations).unwrap_or_default())
    }

    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.host.trim_end_matches('/'))
    }

    fn may_use_pod(&self) -> bool {
        self.local && Filter::current().is_ok_and(|filter| filter.permits_pod_token())
    }

    /// Whether this is the cluster in which this process runs, written as `https://HOST[:PORT]`.
    fn is_own(&self) -> bool {
        let is_bare =
            |url: &Url| url.as_str() == format!("{}/", url.origin().ascii_serialization());
        let url = Url::parse(self.host.trim_end_matches('/')).ok();
        let url = url.filter(|url| url.scheme() == "https" && is_bare(url));
        let host = url.as_ref().and_then(Url::host_str).unwrap_or_default();
        let own = std::env::var("KUBERNETES_SERVICE_HOST").unwrap_or_default();
        let names = [
            "kubernetes",
            "kubernetes.default",
            "kubernetes.default.svc",
            "kubernetes.default.svc.cluster.local",
        ];
        !host.is_empty() && (names.contains(&host) || host.trim_matches(['[', ']']) == own)
    }

    /// Adds the CA certificates and a token. Returns true if this is `otherwise`, because there is no other.
    async fn authorised(&self, request: Request, otherwise: &str) -> (Request, bool) {
        // Read each time, because Kubernetes replaces the token every hour.
        let own = async |name: &str| {
            let read = tokio::fs::read_to_string(format!("{OWN}/{name}"));
            Zeroizing::new(read.await.unwrap_or_default())
        };
        let (mut ca_pem, mut token) = (self.ca_pem.clone(), self.token.clone());
        if self.may_use_pod() && ca_pem.is_empty() {
            ca_pem = own("ca.crt").await.to_string();
        }
        // Whoever may configure an address must not get the pod's token.
        if self.may_use_pod() && token.is_empty() && self.is_own() {
            token = own("token").await;
        }
        let by_itself = token.trim().is_empty();
        let token = if by_itself { otherwise } else { token.trim() };
        (request.trust(&ca_pem).bearer(token), by_itself)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::Asker;
    use crate::outbound::tests::tenant;

    #[tokio::test]
    async fn only_the_own_cluster_gets_the_pods_token() {
        let cluster = |host: &str| Cluster {
            host: host.to_owned(),
            ca_pem: String::new(),
            token: Zeroizing::default(),
            local: true,
        };
        assert!(cluster("https://kubernetes.default.svc").is_own());
        for host in [
            "https://evil.example",
            "https://kubernetes.default.svc.evil.example",
            "https://kubernetes.default.svc@evil.example",
            "http://kubernetes.default.svc",
            "https://kubernetes.default.svc/any/path",
            "https://kubernetes.default.svc?",
            "https://kubernetes.default.svc#",
            "",
        ] {
            assert!(!cluster(host).is_own(), "{host}");
        }
        let own = cluster("https://kubernetes.default.svc:443/");
        assert!(own.is_own());
        for (asker, expected) in [
            (Asker::process(), true),
            (tenant(json!({})), false),
            (tenant(json!({ "tenant_pod_token": true })), true),
        ] {
            assert_eq!(asker.scope(async { own.may_use_pod() }).await, expected);
        }
    }
}
