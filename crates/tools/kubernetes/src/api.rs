//! A client of the Kubernetes API server, with the service account of the pod in which this process runs.

use crate::chain;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, Method, Response, StatusCode};
use serde_json::{Value as Json, json};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::Zeroizing;

/// Where a pod finds its token, its namespace and the CA certificate of the API server.
pub const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const CALL_TIME: Duration = Duration::from_secs(15);
const CONNECT_TIME: Duration = Duration::from_secs(5);
/// How long one watch lasts. The API server ends it a little earlier.
const WATCH_TIME: Duration = Duration::from_secs(300);
/// Maximum size of a Kubernetes API response in bytes. One object has at most 1.5 MiB.
const ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum size of a Kubernetes watch event in bytes.
const EVENT_BYTES_MAX: usize = 4 * 1024 * 1024;
const MERGE_PATCH: &str = "application/merge-patch+json";
const JSON_PATCH: &str = "application/json-patch+json";

/// Why a call of the API server failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// This process does not run in a pod.
    #[error("KUBERNETES_SERVICE_HOST is not set: this command runs in a pod")]
    NotInPod,
    /// A file of the service account cannot be read.
    #[error("cannot read {path}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The HTTP client cannot be set up.
    #[error("the CA certificate of the Kubernetes API server is not valid")]
    Authority(#[source] reqwest::Error),
    /// There is no complete answer.
    #[error("the Kubernetes API server did not answer")]
    NoAnswer(#[source] reqwest::Error),
    /// The API server refused the request.
    #[error("the Kubernetes API server answered {status}: {message}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The reason in its own words.
        message: String,
    },
    /// The answer is too large or not the expected JSON.
    #[error("the Kubernetes API server answered with unexpected data")]
    Malformed,
}

impl ApiError {
    pub(crate) const fn status(&self) -> Option<u16> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// The error with its causes.
    #[must_use]
    pub fn text(&self) -> String {
        chain(self)
    }
}

/// The pod for which a service account's token is valid.
pub(crate) struct Pod<'a> {
    pub(crate) name: &'a str,
    pub(crate) uid: &'a str,
}

/// The API server.
#[derive(Clone)]
pub struct ApiServer {
    http: Client,
    url: String,
    directory: PathBuf,
}

impl ApiServer {
    /// The API server of the cluster in which this process runs. `directory` has the files of the service account.
    ///
    /// # Errors
    /// When the environment or the files are not those of a pod.
    pub fn own(directory: &Path) -> Result<Self, ApiError> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let host = variable("KUBERNETES_SERVICE_HOST").ok_or(ApiError::NotInPod)?;
        let port = variable("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned());
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let ca_pem = read(&directory.join("ca.crt"))?;
        // Fails only when a provider is already installed, which is then used.
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let authorities = reqwest::Certificate::from_pem_bundle(ca_pem.as_bytes());
        let http = Client::builder()
            .tls_backend_rustls()
            .tls_certs_only(authorities.map_err(ApiError::Authority)?)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .connect_timeout(CONNECT_TIME)
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(ApiError::Authority)?;
        Ok(Self { http, url: format!("https://{host}:{port}"), directory: directory.to_owned() })
    }

    /// The namespace of this process.
    pub fn namespace(&self) -> Result<String, ApiError> {
        Ok(read(&self.directory.join("namespace"))?.trim().to_owned())
    }

    /// Reads an object; `None` if it does not exist.
    pub(crate) async fn get(&self, path: &str) -> Result<Option<Json>, ApiError> {
        match self.call(Method::GET, path, None).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.status() == Some(404) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn create(&self, path: &str, object: &Json) -> Result<Json, ApiError> {
        self.call(Method::POST, path, Some(("application/json", object))).await
    }

    /// Replaces an object. Answers 409 if its `resourceVersion` is not the current one.
    pub(crate) async fn replace(&self, path: &str, object: &Json) -> Result<Json, ApiError> {
        self.call(Method::PUT, path, Some(("application/json", object))).await
    }

    pub(crate) async fn merge(&self, path: &str, patch: &Json) -> Result<Json, ApiError> {
        self.call(Method::PATCH, path, Some((MERGE_PATCH, patch))).await
    }

    pub(crate) async fn patch(&self, path: &str, operations: &Json) -> Result<Json, ApiError> {
        self.call(Method::PATCH, path, Some((JSON_PATCH, operations))).await
    }

    /// Deletes an object if it is still the one with this uid.
    pub(crate) async fn delete(&self, path: &str, uid: &str) -> Result<Json, ApiError> {
        let options = json!({ "preconditions": { "uid": uid } });
        self.call(Method::DELETE, path, Some(("application/json", &options))).await
    }

    /// Creates a short-lived token of a service account, for Holdfast.
    pub(crate) async fn token(
        &self,
        namespace: &str,
        account: &str,
        audience: &str,
        pod: Option<Pod<'_>>,
    ) -> Result<Zeroizing<String>, ApiError> {
        let mut spec = json!({ "expirationSeconds": 600 });
        if !audience.is_empty() {
            spec["audiences"] = json!([audience]);
        }
        if let Some(pod) = pod {
            spec["boundObjectRef"] =
                json!({ "kind": "Pod", "apiVersion": "v1", "name": pod.name, "uid": pod.uid });
        }
        let request = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec,
        });
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        let made = self.create(&path, &request).await?;
        let token = made["status"]["token"].as_str();
        Ok(Zeroizing::new(token.ok_or(ApiError::Malformed)?.to_owned()))
    }

    /// Watches a collection from a `resourceVersion` on.
    pub(crate) async fn watch(&self, path: &str, version: &str) -> Result<Watch, ApiError> {
        let seconds = WATCH_TIME.as_secs() - 10;
        let query = format!(
            "{path}?watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={version}"
        );
        let answer = self.send(Method::GET, &query, None, WATCH_TIME).await?;
        if !answer.status().is_success() {
            return Err(refusal(answer).await);
        }
        Ok(Watch { answer, read: Vec::new() })
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, &Json)>,
    ) -> Result<Json, ApiError> {
        let answer = self.send(method, path, body, CALL_TIME).await?;
        if !answer.status().is_success() {
            return Err(refusal(answer).await);
        }
        serde_json::from_slice(&whole(answer).await?).map_err(|_| ApiError::Malformed)
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, &Json)>,
        time: Duration,
    ) -> Result<Response, ApiError> {
        // Kubernetes replaces the token every hour.
        let token = read(&self.directory.join("token"))?;
        let mut request = self
            .http
            .request(method, format!("{}{path}", self.url))
            .bearer_auth(token.trim())
            .header(ACCEPT, "application/json")
            .timeout(time);
        if let Some((kind, body)) = body {
            request = request.header(CONTENT_TYPE, kind).body(body.to_string());
        }
        request.send().await.map_err(|error| ApiError::NoAnswer(error.without_url()))
    }
}

fn read(path: &Path) -> Result<Zeroizing<String>, ApiError> {
    holdfast_text::read(path).map_err(|source| ApiError::File { path: path.to_owned(), source })
}

async fn whole(mut answer: Response) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    let mut body = Zeroizing::new(Vec::new());
    let lost = |error: reqwest::Error| ApiError::NoAnswer(error.without_url());
    while let Some(chunk) = answer.chunk().await.map_err(lost)? {
        if body.len() + chunk.len() > ANSWER_BYTES_MAX {
            return Err(ApiError::Malformed);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

async fn refusal(answer: Response) -> ApiError {
    let status = answer.status();
    let body = whole(answer).await.unwrap_or_default();
    let body: Json = serde_json::from_slice(&body).unwrap_or_default();
    // The message about an invalid object can quote it, and the object can be a Secret.
    let message = if status == StatusCode::UNPROCESSABLE_ENTITY {
        let causes = body["details"]["causes"].as_array();
        let fields: Vec<&str> =
            causes.into_iter().flatten().filter_map(|cause| cause["field"].as_str()).collect();
        format!("invalid {}", fields.join(", "))
    } else {
        body["message"].as_str().or(status.canonical_reason()).unwrap_or_default().to_owned()
    };
    ApiError::Refused { status: status.as_u16(), message }
}

/// Events of a collection.
pub(crate) struct Watch {
    answer: Response,
    read: Vec<u8>,
}

impl Watch {
    /// The next event; `None` when the watch has ended.
    pub(crate) async fn next(&mut self) -> Result<Option<Json>, ApiError> {
        loop {
            if let Some(end) = self.read.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.read.drain(..=end).collect();
                return serde_json::from_slice(&line).map(Some).map_err(|_| ApiError::Malformed);
            }
            let Some(chunk) = self
                .answer
                .chunk()
                .await
                .map_err(|error| ApiError::NoAnswer(error.without_url()))?
            else {
                return Ok(None);
            };
            if self.read.len() + chunk.len() > EVENT_BYTES_MAX {
                return Err(ApiError::Malformed);
            }
            self.read.extend_from_slice(&chunk);
        }
    }
}
