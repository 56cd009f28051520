//! Brings one secret into Kubernetes.
//!
//! - It is read as the service account in the resource's own namespace. So a resource gives nobody more than this account has.
//! - The Kubernetes Secret refers to the resource as its owner: Kubernetes deletes them together. A Secret without this reference
//!   is never changed or deleted.

use super::resource::{API_VERSION, KIND, Resource, Spec};
use super::{Options, workloads};
use crate::api::{ApiError, ApiServer};
use crate::connection::{log_in, refresh_after};
use crate::{BASE64_KEYS, chain};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_client::{CallError, Client};
use serde_json::{Map, Value as Json, json};
use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Longest time for one resource.
const SYNC_TIME: Duration = Duration::from_secs(60);
/// Longest time that a login is kept, for tokens without an end.
const LOGIN_TIME: Duration = Duration::from_hours(1);
/// Maximum number of logins that the controller caches. A full cache is cleared.
const LOGINS_MAX: usize = 1000;
/// Annotation of the Kubernetes Secret with the time of its last change; none if it has not changed since it was created.
const CHANGED: &str = "holdfast.dev/changed";

/// Why a secret is not in Kubernetes: a word for programs, and a sentence.
struct Problem(&'static str, String);

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Self {
        let mut text = error.text();
        if error.status() == Some(403) {
            text += ". The controller needs rights for each namespace and service account: see the chart's \
                     controller.serviceAccounts";
        }
        Self("KubernetesFailed", text)
    }
}

/// Namespace, service account and role.
type Identity = (String, String, String);

fn identity(namespace: &str, spec: &Spec) -> Identity {
    let (account, role) = (spec.service_account.clone(), spec.role.clone());
    (namespace.to_owned(), account, role)
}

pub(super) struct Syncer {
    api: ApiServer,
    options: Options,
    client: Client,
    logins: Mutex<HashMap<Identity, (Client, Instant)>>,
}

impl Syncer {
    pub(super) fn new(api: ApiServer, options: Options, client: Client) -> Self {
        Self { api, options, client, logins: Mutex::default() }
    }

    /// Syncs a resource and reports the result in its status. Returns whether it succeeded.
    pub(super) async fn run(&self, resource: &Resource) -> bool {
        let synced = tokio::time::timeout(SYNC_TIME, self.sync(resource)).await;
        let late = || Problem("Timeout", "took longer than a minute".to_owned());
        let synced = synced.unwrap_or_else(|_| Err(late()));
        let (namespace, name) = (&resource.namespace, &resource.name);
        match &synced {
            Ok(text) if *text != UNCHANGED => tracing::info!(%namespace, %name, "{text}"),
            Ok(_) => {}
            Err(Problem(_, error)) => tracing::warn!(%namespace, %name, %error, "sync failed"),
        }
        let reported = self.report(resource, &synced).await;
        // The resource may have been deleted.
        if let Err(error) = reported
            && error.status() != Some(404)
        {
            let error = error.text();
            tracing::warn!(%namespace, %name, %error, "cannot update the status");
        }
        synced.is_ok()
    }

    async fn sync(&self, resource: &Resource) -> Result<&'static str, Problem> {
        let spec = resource.spec.as_ref().map_err(|why| Problem("Invalid", why.clone()))?;
        let data = self.read(&resource.namespace, spec).await?;
        let collection = format!("/api/v1/namespaces/{}/secrets", resource.namespace);
        let path = format!("{collection}/{}", resource.target());
        let found = self.api.get(&path).await?;
        let (done, changed) = match found {
            None => {
                let secret = new_secret(resource, spec, &data);
                self.api.create(&collection, &secret).await?;
                (CREATED, None)
            }
            Some(secret) if !is_owned(&secret, resource) => {
                let text = format!(
                    "the Secret {} exists and does not belong to this resource; delete it or choose another target",
                    resource.target()
                );
                return Err(Problem("Conflict", text));
            }
            Some(mut secret) => {
                let known = secret["data"].as_object().cloned();
                let has_data = known.unwrap_or_default() == data;
                let has_type = secret["type"] == spec.kind.as_str();
                if !has_data {
                    secret["data"] = Json::Object(data);
                    let now = OffsetDateTime::now_utc().format(&Rfc3339);
                    secret["metadata"]["annotations"][CHANGED] = json!(now.unwrap_or_default());
                }
                if !has_type {
                    self.retype(&collection, &path, secret.clone(), &spec.kind).await?;
                } else if !has_data {
                    self.api.replace(&path, &secret).await?;
                }
                let changed = secret["metadata"]["annotations"][CHANGED].as_str();
                let is_same = has_data && has_type;
                let done = if is_same { UNCHANGED } else { UPDATED };
                (done, changed.map(str::to_owned))
            }
        };
        self.delete_former(resource, &collection).await?;
        if let Some(changed) = changed {
            for workload in &spec.restart {
                let (namespace, target) = (&resource.namespace, resource.target());
                workloads::restart(&self.api, namespace, workload, target, &changed).await?;
            }
        }
        Ok(done)
    }

    /// The type of a Secret is immutable, so the Secret is deleted and created again.
    async fn retype(
        &self,
        collection: &str,
        path: &str,
        mut secret: Json,
        kind: &str,
    ) -> Result<(), ApiError> {
        let uid = secret["metadata"]["uid"].take();
        secret["metadata"]["resourceVersion"] = Json::Null;
        secret["metadata"]["managedFields"] = Json::Null;
        secret["type"] = json!(kind);
        // The old Secret stays if the new one is not valid. The API server checks that before it finds the conflict.
        let dry_run = format!("{collection}?dryRun=All");
        if let Err(error) = self.api.create(&dry_run, &secret).await
            && error.status() != Some(409)
        {
            return Err(error);
        }
        let uid = uid.as_str().unwrap_or_default();
        self.api.delete(path, uid).await?;
        self.api.create(collection, &secret).await.map(drop)
    }

    /// Deletes the Secret that a former `target` named, if it belongs to the resource.
    async fn delete_former(&self, resource: &Resource, collection: &str) -> Result<(), ApiError> {
        let former = resource.former_target();
        if former.is_empty() || former == resource.target() {
            return Ok(());
        }
        let path = format!("{collection}/{former}");
        match self.api.get(&path).await? {
            Some(secret) if is_owned(&secret, resource) => {
                let uid = secret["metadata"]["uid"].as_str().unwrap_or_default();
                self.api.delete(&path, uid).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// The data of the Kubernetes Secret.
    async fn read(&self, namespace: &str, spec: &Spec) -> Result<Map<String, Json>, Problem> {
        let identity = identity(namespace, spec);
        let known = self.known_login(&identity);
        let is_new = known.is_none();
        let client = match known {
            Some((client, _)) => client,
            None => self.log_in(&identity).await?,
        };
        let fields = match fields(&client, &spec.path).await {
            // The token may have been revoked.
            Err(CallError::Refused(refusal)) if refusal.status == 403 && !is_new => {
                let client = self.log_in(&identity).await?;
                fields(&client, &spec.path).await
            }
            read => read,
        };
        let fields = fields.map_err(|error| Problem("ReadFailed", chain(&error)))?;
        let missing = || {
            let text = format!("there is no KV secret at {}", spec.path);
            Problem("NotFound", text)
        };
        fields.ok_or_else(missing)?.data(&spec.keys)
    }

    /// The client that has read the secret of a resource, and until when it is used. `None` if its login is old.
    pub(super) fn reader(&self, resource: &Resource) -> Option<(Client, Instant)> {
        let spec = resource.spec.as_ref().ok()?;
        self.known_login(&identity(&resource.namespace, spec))
    }

    fn known_login(&self, identity: &Identity) -> Option<(Client, Instant)> {
        let logins = self.logins.lock().ok()?;
        let (client, until) = logins.get(identity)?;
        (*until > Instant::now()).then(|| (client.clone(), *until))
    }

    async fn log_in(&self, identity: &Identity) -> Result<Client, Problem> {
        let (namespace, account, role) = identity;
        let (mount, audience) = (&self.options.auth_mount, &self.options.audience);
        let token = self.api.token(namespace, account, audience, None).await?;
        let (client, valid) = log_in(&self.client, mount, role, &token).await.map_err(|error| {
            let text = format!("service account {account}, role {role}: {}", chain(&error));
            Problem("LoginFailed", text)
        })?;
        let until = Instant::now() + valid.map_or(LOGIN_TIME, refresh_after).min(LOGIN_TIME);
        if let Ok(mut logins) = self.logins.lock() {
            if logins.len() >= LOGINS_MAX {
                logins.clear();
            }
            logins.insert(identity.clone(), (client.clone(), until));
        }
        Ok(client)
    }

    async fn report(
        &self,
        resource: &Resource,
        synced: &Result<&'static str, Problem>,
    ) -> Result<(), ApiError> {
        let now = OffsetDateTime::now_utc().replace_nanosecond(0);
        let now = now.ok().and_then(|now| now.format(&Rfc3339).ok()).unwrap_or_default();
        let (status, reason, message) = match synced {
            Ok(_) => ("True", "Synced", ""),
            Err(Problem(reason, message)) => ("False", *reason, message.as_str()),
        };
        let former = &resource.status["conditions"][0];
        let since = former["lastTransitionTime"]
            .as_str()
            .filter(|_| former["status"] == status)
            .unwrap_or(&now);
        let condition = json!({
            "type": "Synced", "status": status, "reason": reason, "message": message,
            "lastTransitionTime": since, "observedGeneration": resource.generation,
        });
        let is_changed = synced.as_ref().is_ok_and(|done| *done != UNCHANGED);
        if *former == condition && !is_changed {
            return Ok(());
        }
        let mut status = json!({ "conditions": [condition] });
        if synced.is_ok() {
            status["target"] = json!(resource.target());
            if is_changed {
                status["changed"] = json!(now);
            }
        }
        let path = format!(
            "/apis/{API_VERSION}/namespaces/{}/holdfastsecrets/{}/status",
            resource.namespace, resource.name
        );
        self.api.merge(&path, &json!({ "status": status })).await.map(drop)
    }
}

const CREATED: &str = "created the Kubernetes Secret";
const UPDATED: &str = "updated the Kubernetes Secret";
const UNCHANGED: &str = "unchanged";

/// The fields of a KV secret.
struct Fields {
    values: Map<String, Json>,
    /// The secret's [`BASE64_KEYS`].
    base64_keys: String,
}

impl Fields {
    /// The data of the Kubernetes Secret. `keys` maps its keys to fields; without any, it gets all.
    fn data(&self, keys: &BTreeMap<String, String>) -> Result<Map<String, Json>, Problem> {
        let entry = |key: &String, field: &String| Ok((key.clone(), self.encoded(field)?.into()));
        if keys.is_empty() {
            self.values.keys().map(|name| entry(name, name)).collect()
        } else {
            keys.iter().map(|(key, field)| entry(key, field)).collect()
        }
    }

    fn encoded(&self, field: &str) -> Result<String, Problem> {
        let missing = || Problem("NotFound", format!("the secret has no field {field}"));
        let value = self.values.get(field).ok_or_else(missing)?;
        if !self.base64_keys.split(',').any(|key| key.trim() == field) {
            return Ok(match value {
                Json::String(text) => STANDARD.encode(text),
                other => STANDARD.encode(other.to_string()),
            });
        }
        let joined = value.as_str().map(|text| text.replace(['\r', '\n'], ""));
        joined.filter(|text| STANDARD.decode(text).is_ok()).ok_or_else(|| {
            let text = format!(
                "the field {field} is not base64, but the custom metadata {BASE64_KEYS} lists it"
            );
            Problem("Invalid", text)
        })
    }
}

/// `None` if there is no such secret.
async fn fields(client: &Client, path: &str) -> Result<Option<Fields>, CallError> {
    let path = path.trim_matches('/');
    let mount = client.sys().mount_of(path).await?;
    let root = mount.path.trim_matches('/');
    let inner = path.strip_prefix(root).unwrap_or_default().trim_matches('/');
    if mount.kind != "kv" {
        return Err(CallError::InvalidRequest(
            "only KV secrets can be synced; for credentials with a lease, use the CSI provider or the agent",
        ));
    }
    if mount.kv_version() >= 2 {
        let version = client.kv2(root).get(inner, None).await?;
        return Ok(version.and_then(|version| {
            let custom = version.metadata.custom_metadata.unwrap_or_default();
            let base64_keys = custom.get(BASE64_KEYS).and_then(Json::as_str);
            Some(Fields {
                values: version.data?,
                base64_keys: base64_keys.unwrap_or_default().to_owned(),
            })
        }));
    }
    let secret = client.read(path).await?;
    Ok(secret
        .and_then(|secret| secret.data)
        .map(|values| Fields { values, base64_keys: String::new() }))
}

fn is_owned(secret: &Json, resource: &Resource) -> bool {
    let mut owners = secret["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.any(|owner| owner["uid"] == *resource.uid)
}

fn new_secret(resource: &Resource, spec: &Spec, data: &Map<String, Json>) -> Json {
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": spec.kind, "data": data,
        "metadata": {
            "name": resource.target(),
            "labels": { "app.kubernetes.io/managed-by": "holdfast" },
            "ownerReferences": [{
                "apiVersion": API_VERSION, "kind": KIND, "name": resource.name, "uid": resource.uid,
                "controller": true,
            }],
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(base64_keys: &str) -> Option<Json> {
        let values = json!({ "store": "MIL/AA==", "password": "p w" });
        let fields = Fields {
            values: values.as_object().unwrap().clone(),
            base64_keys: base64_keys.to_owned(),
        };
        fields.data(&BTreeMap::new()).ok().map(Json::Object)
    }

    #[test]
    fn only_marked_values_become_binary_data() {
        let expected = json!({ "store": "MIL/AA==", "password": "cCB3" });
        assert_eq!(data("other,store"), Some(expected));
        assert_eq!(data("").unwrap()["store"], "TUlML0FBPT0=");
        assert_eq!(data("password"), None);
    }
}
