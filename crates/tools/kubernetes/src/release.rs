//! The objects of a Helm release through which its nodes follow Kubernetes. They run the same code, and elect no operator.
//!
//! The Secret `NAME-state` outlives the volumes. It has the bootstrap key while the cluster forms. Afterward it says that
//! the cluster exists, so that pods with empty volumes create no second one.

use crate::api::{ApiError, ApiServer};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

const KEY: &str = "bootstrap.key";
const CA: &str = "ca.pem";
const FORMED: &str = "formed";
const HOLDERS: &str = "holders-checksum";
const SETUP: &str = "setup-checksum";

/// The content of the Secret. A text that it lacks is empty. There is no `Debug`, because of the key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ReleaseState {
    pub bootstrap_key: Zeroizing<String>,
    /// The CA certificates with which an empty pod verifies the cluster before it logs in.
    pub ca_pem: String,
    pub has_formed: bool,
    /// Of the values that formed the cluster, if its chart had no ConfigMaps for them.
    pub holders_checksum: String,
    pub setup_checksum: String,
}

impl ReleaseState {
    fn of(secret: &Json) -> Result<Self, ApiError> {
        let text = |key: &str| {
            let bytes = BASE64_STANDARD.decode(secret["data"][key].as_str().unwrap_or_default());
            bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(ApiError::Malformed)
        };
        Ok(Self {
            bootstrap_key: Zeroizing::new(text(KEY)?),
            ca_pem: text(CA)?,
            has_formed: !text(FORMED)?.is_empty(),
            holders_checksum: text(HOLDERS)?,
            setup_checksum: text(SETUP)?,
        })
    }

    /// For a merge patch, in which null removes a key.
    fn data(&self) -> Json {
        let value = |text: &str| (!text.is_empty()).then(|| BASE64_STANDARD.encode(text));
        json!({
            KEY: value(&self.bootstrap_key), CA: value(&self.ca_pem),
            FORMED: value(if self.has_formed { "true" } else { "" }),
            HOLDERS: value(&self.holders_checksum), SETUP: value(&self.setup_checksum),
        })
    }
}

/// The release of the pod in which this process runs.
pub struct HelmRelease {
    api: ApiServer,
    statefulset: String,
    secret: String,
    /// The start of the paths of the ConfigMaps `NAME-initial-PART`.
    initial: String,
}

fn missing(path: &str) -> ApiError {
    ApiError::Refused { status: 404, message: format!("{path} does not exist") }
}

impl HelmRelease {
    /// `name` is that of the StatefulSet.
    pub fn new(api: ApiServer, name: &str) -> Result<Self, ApiError> {
        let namespace = api.namespace()?;
        Ok(Self {
            api,
            statefulset: format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}"),
            secret: format!("/api/v1/namespaces/{namespace}/secrets/{name}-state"),
            initial: format!("/api/v1/namespaces/{namespace}/configmaps/{name}-initial-"),
        })
    }

    /// The number of pods that Kubernetes is to run. It is 0 once the release is uninstalled, which also ends this pod's rights.
    pub async fn replicas(&self) -> Result<u64, ApiError> {
        match self.api.get(&self.statefulset).await {
            Ok(Some(set)) if set["metadata"]["deletionTimestamp"].is_null() => {
                set["spec"]["replicas"].as_u64().ok_or(ApiError::Malformed)
            }
            Err(error) if !matches!(error.status(), Some(401 | 403)) => Err(error),
            _ => Ok(0),
        }
    }

    pub async fn has_ready_majority(&self) -> Result<bool, ApiError> {
        let set = self.api.get(&self.statefulset).await?.unwrap_or_default();
        let count = |value: &Json| value.as_u64().unwrap_or(0);
        Ok(count(&set["status"]["readyReplicas"]) * 2 > count(&set["spec"]["replicas"]))
    }

    /// Returns the state after a change. It fails if another pod has changed it meanwhile.
    pub async fn update_state(
        &self,
        change: impl FnOnce(&mut ReleaseState),
    ) -> Result<ReleaseState, ApiError> {
        let secret = self.api.get(&self.secret).await?.ok_or_else(|| missing(&self.secret))?;
        let known = ReleaseState::of(&secret)?;
        let mut state = known.clone();
        change(&mut state);
        if state != known {
            let metadata = json!({ "resourceVersion": secret["metadata"]["resourceVersion"] });
            let patch = json!({ "metadata": metadata, "data": state.data() });
            self.api.merge(&self.secret, &patch).await?;
        }
        Ok(state)
    }

    /// Whether the release has the values with this checksum. If so, `is_final` makes Kubernetes refuse others, and fails if an upgrade
    /// comes first.
    pub async fn has_checksum(
        &self,
        part: &str,
        own: &str,
        is_final: bool,
    ) -> Result<bool, ApiError> {
        let path = format!("{}{part}", self.initial);
        let known = self.api.get(&path).await?.ok_or_else(|| missing(&path))?;
        let is_same = known["data"]["checksum"] == own;
        if is_same && is_final {
            let metadata = json!({ "resourceVersion": known["metadata"]["resourceVersion"] });
            self.api.merge(&path, &json!({ "metadata": metadata, "immutable": true })).await?;
        }
        Ok(is_same)
    }

    /// Makes Kubernetes refuse values with another checksum than `applied`, unless it refuses changes already. Returns whether this has
    /// replaced the checksum that the chart has written.
    pub async fn freeze(&self, part: &str, applied: &str) -> Result<bool, ApiError> {
        let path = format!("{}{part}", self.initial);
        // It is missing while an operator replaces it, and until a sync follows its deletion.
        let Some(known) = self.api.get(&path).await?.filter(|it| it["immutable"] != true) else {
            return Ok(false);
        };
        self.api
            .merge(&path, &json!({ "immutable": true, "data": { "checksum": applied } }))
            .await?;
        Ok(known["data"]["checksum"] != applied)
    }

    /// Stores CA certificates in a ConfigMap of the release.
    pub async fn publish_ca(&self, namespace: &str, name: &str, pem: &str) -> Result<(), ApiError> {
        let path = format!("/api/v1/namespaces/{namespace}/configmaps/{name}");
        let known = self.api.get(&path).await?.ok_or_else(|| missing(&path))?;
        if known["data"][CA] != pem {
            self.api.merge(&path, &json!({ "data": { CA: pem } })).await?;
        }
        Ok(())
    }
}
