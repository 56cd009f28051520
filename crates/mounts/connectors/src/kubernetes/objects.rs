//! Tokens of service accounts, with objects that exist only for one token.

use super::Cluster;
use crate::http::{Error as HttpError, Request, Response};
use crate::not_found;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Maximum size in bytes of an object that the API server returns. A Secret has up to 1 MiB of data, which grows by a third
/// in base64, and its metadata.
const OBJECT_BYTES_MAX: usize = 3 * 1024 * 1024;

/// Why the API server did not create or delete something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No usable answer.
    #[error(transparent)]
    Http(#[from] HttpError),
    /// The API server refused the request.
    #[error("the Kubernetes API server refused to {action} the {kind}: {reason} ({status})")]
    Refused {
        /// `create` or `delete`.
        action: &'static str,
        /// The kind of the object.
        kind: &'static str,
        /// The API server's word for the reason, such as `Forbidden`.
        reason: String,
        /// The HTTP status.
        status: u16,
    },
}

/// The kind of an object. The names are a storage format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectKind {
    /// An account for processes.
    ServiceAccount,
    /// A secret. Tokens that are bound to it end with it.
    Secret,
    /// Rights in a namespace.
    Role,
    /// Rights in the whole cluster.
    ClusterRole,
    /// Gives the rights of a role in a namespace.
    RoleBinding,
    /// Gives the rights of a role in the whole cluster.
    ClusterRoleBinding,
}

impl ObjectKind {
    /// The name in Kubernetes.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ServiceAccount => "ServiceAccount",
            Self::Secret => "Secret",
            Self::Role => "Role",
            Self::ClusterRole => "ClusterRole",
            Self::RoleBinding => "RoleBinding",
            Self::ClusterRoleBinding => "ClusterRoleBinding",
        }
    }

    const fn api_version(self) -> &'static str {
        match self {
            Self::ServiceAccount | Self::Secret => "v1",
            _ => "rbac.authorization.k8s.io/v1",
        }
    }

    /// The path of all objects of this kind.
    fn path(self, namespace: &str) -> String {
        const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
        match self {
            Self::ServiceAccount => format!("/api/v1/namespaces/{namespace}/serviceaccounts"),
            Self::Secret => format!("/api/v1/namespaces/{namespace}/secrets"),
            Self::Role => format!("{RBAC}/namespaces/{namespace}/roles"),
            Self::ClusterRole => format!("{RBAC}/clusterroles"),
            Self::RoleBinding => format!("{RBAC}/namespaces/{namespace}/rolebindings"),
            Self::ClusterRoleBinding => format!("{RBAC}/clusterrolebindings"),
        }
    }
}

/// An object that exists only for one token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Its kind.
    pub kind: ObjectKind,
    /// Its name.
    pub name: String,
    /// Its members besides kind and metadata, as JSON.
    pub content: String,
}

/// A token to create, with the objects that exist only for it. The serde representation is a storage format.
///
/// Namespace and names are parts of URLs: the caller has checked that they are valid names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The namespace of the account and the objects.
    pub namespace: String,
    /// The service account of the token.
    pub account: String,
    /// Intended audiences of the token; empty for the API server's default.
    pub audiences: Vec<String>,
    /// The objects, in the order in which they are created.
    pub objects: Vec<Object>,
    /// Labels and annotations of the objects: members of `metadata`, as JSON.
    pub metadata: String,
}

/// A new token. Has no `Debug`, because it is secret.
#[derive(Clone)]
pub struct Token {
    /// The token.
    pub token: Zeroizing<String>,
    /// When the API server will end it, RFC 3339.
    pub expires: String,
}

impl Cluster {
    /// Creates the objects of a grant, then the token. After an error, some objects may exist: call [`Self::withdraw`].
    pub async fn grant(&self, grant: &Grant, valid_s: u64) -> Result<Token, Error> {
        for object in &grant.objects {
            let mut body: Json = serde_json::from_str(&object.content).unwrap_or_default();
            let mut metadata: Json = serde_json::from_str(&grant.metadata).unwrap_or_default();
            metadata["name"] = json!(object.name);
            body["apiVersion"] = json!(object.kind.api_version());
            body["kind"] = json!(object.kind.name());
            body["metadata"] = metadata;
            let path = object.kind.path(&grant.namespace);
            let request = Request::post(self.url(&path)).json(&body);
            checked(self.send(request).await?, "create", object.kind.name())?;
        }
        let mut spec = json!({ "expirationSeconds": valid_s });
        if !grant.audiences.is_empty() {
            spec["audiences"] = json!(grant.audiences);
        }
        let mut objects = grant.objects.iter();
        if let Some(secret) = objects.find(|object| object.kind == ObjectKind::Secret) {
            spec["boundObjectRef"] =
                json!({ "apiVersion": "v1", "kind": "Secret", "name": secret.name });
        }
        let body = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec,
        });
        let accounts = ObjectKind::ServiceAccount.path(&grant.namespace);
        let path = format!("{accounts}/{}/token", grant.account);
        let answer = self.send(Request::post(self.url(&path)).json(&body)).await?;
        let answer = checked(answer, "create", "token")?;
        let created: TokenAnswer = answer.json()?;
        Ok(Token {
            token: Zeroizing::new(created.status.token),
            expires: created.status.expiration_timestamp,
        })
    }

    /// Deletes the objects of a grant, which ends the token unless its account existed before. Tries all of them, and
    /// succeeds if none exists.
    pub async fn withdraw(&self, grant: &Grant) -> Result<(), Error> {
        let mut result = Ok(());
        for object in &grant.objects {
            let path = object.kind.path(&grant.namespace);
            let url = self.url(&format!("{path}/{}", object.name));
            let deleted = match self.send(Request::new(Method::DELETE, url)).await {
                Ok(answer) if not_found::in_kubernetes(&answer) => Ok(()),
                Ok(answer) => checked(answer, "delete", object.kind.name()).map(drop),
                Err(error) => Err(error.into()),
            };
            result = result.and(deleted);
        }
        result
    }

    pub(super) async fn send(&self, request: Request) -> Result<Response, HttpError> {
        let request = request.answer_bytes_max(OBJECT_BYTES_MAX);
        self.authorised(request, "").await.0.send().await
    }
}

#[derive(Deserialize)]
struct TokenAnswer {
    status: TokenStatus,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TokenStatus {
    token: String,
    expiration_timestamp: String,
}

/// The answer, if the request succeeded. The error contains only the API server's word for the reason.
pub(super) fn checked(
    answer: Response,
    action: &'static str,
    kind: &'static str,
) -> Result<Response, Error> {
    if (200..300).contains(&answer.status) {
        return Ok(answer);
    }
    let problem: Json = answer.json().unwrap_or_default();
    let reason = problem["reason"].as_str().unwrap_or_default();
    let is_word = reason.len() <= 40 && reason.chars().all(char::is_alphabetic);
    Err(Error::Refused {
        action,
        kind,
        reason: if is_word && !reason.is_empty() {
            reason.to_owned()
        } else {
            "unknown reason".to_owned()
        },
        status: answer.status,
    })
}
