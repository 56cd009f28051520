//! The settings that say in which store a schedule saves.

use super::Schedule;
use holdfast_barrier::{FormatGate, Txn, TxnError};
use holdfast_connectors::aws::Key;
use holdfast_connectors::bucket::{AzureAccount, AzureLogin, Bucket, S3Account, StorageService};
use holdfast_connectors::google::KeyFile;
use holdfast_contract::{Call, Refusal};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use url::Url;

/// Maximum length in bytes of a setting of a snapshot schedule's bucket.
const SETTING_BYTES_MAX: usize = 8192;
const S3: &str = "aws-s3";
const AZURE: &str = "azure-blob";
const GOOGLE: &str = "google-gcs";

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredBucket {
    name: String,
    region: String,
    endpoint: String,
    path_style: bool,
    key_id: String,
    secret: String,
    session: String,
    /// See [`S3Account::encryption`].
    encryption: String,
    kms_key: String,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StoredCloud {
    Azure(StoredContainer),
    Google(StoredGoogleBucket),
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredContainer {
    account: String,
    name: String,
    key: String,
    /// The way to authenticate, as it was written. If it is empty, the key decides.
    auth_mode: String,
    client_id: String,
    environment: String,
    endpoint: String,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredGoogleBucket {
    name: String,
    key_file: String,
    endpoint: String,
}

impl Schedule {
    pub(super) const fn storage_type(&self) -> &'static str {
        match (&self.cloud, &self.bucket) {
            (Some(StoredCloud::Azure(_)), _) => AZURE,
            (Some(StoredCloud::Google(_)), _) => GOOGLE,
            (None, Some(_)) => S3,
            (None, None) => "local",
        }
    }

    /// The bucket; `None` for the node's directory.
    pub(crate) fn bucket(&self) -> Option<Bucket> {
        let (name, endpoint, service) = match self.cloud.clone() {
            Some(StoredCloud::Azure(stored)) => {
                let account = AzureAccount {
                    name: stored.account,
                    environment: stored.environment,
                    login: match stored.key.is_empty() {
                        false => AzureLogin::Key(stored.key.into()),
                        true => AzureLogin::Identity {
                            client_id: stored.client_id,
                            only_managed: stored.auth_mode == "managed",
                        },
                    },
                };
                (stored.name, stored.endpoint, StorageService::Azure(account))
            }
            Some(StoredCloud::Google(stored)) => {
                let service = StorageService::Google(stored.key_file.into());
                (stored.name, stored.endpoint, service)
            }
            None => {
                let stored = self.bucket.clone()?;
                let account = S3Account {
                    key: Key {
                        id: stored.key_id,
                        secret: stored.secret.into(),
                        token: stored.session.into(),
                    },
                    region: stored.region,
                    path_style: stored.path_style,
                    virtual_hosted: self.is_virtual_hosted,
                    encryption: stored.encryption,
                    kms_key: stored.kms_key,
                };
                (stored.name, stored.endpoint, StorageService::S3(account))
            }
        };
        Some(Bucket { name, endpoint, service })
    }

    /// Identifies the bucket, whichever way its address is spelled. Other names of a server remain unknown.
    pub(super) fn store(&self) -> Option<(String, String)> {
        let bucket = self.bucket()?;
        let url = Url::parse(&bucket.endpoint).ok();
        let host = url.as_ref().and_then(Url::host_str).unwrap_or_default();
        let port = url.as_ref().and_then(Url::port).unwrap_or_default();
        let path = url.as_ref().map_or("", |url| url.path().trim_matches('/'));
        let server = match (host, &bucket.service) {
            (_, StorageService::Azure(account)) => format!("azure {}", account.name),
            ("", StorageService::Google(_)) | ("storage.googleapis.com", _) => "google".to_owned(),
            _ if host.is_empty() || host.ends_with(".amazonaws.com") => "aws".to_owned(),
            ("localhost" | "127.0.0.1" | "[::1]", _) => format!("loopback:{port}/{path}"),
            _ => format!("{host}:{port}/{path}"),
        };
        Some((server, bucket.name))
    }

    pub(super) fn check_storage(&self, txn: &Txn) -> Result<(), Refusal> {
        let Some(bucket) = self.bucket() else {
            return Ok(());
        };
        let invalid = |why: &dyn ToString| Refusal::Invalid(why.to_string());
        bucket.check().map_err(|why| invalid(&why))?;
        if self.cloud.is_some() && self.path_prefix.contains("//") {
            return Err(Refusal::field("path_prefix", "must not have an empty part"));
        }
        // The snapshots of a leader of an earlier version would fail.
        let s3 = self.bucket.clone().unwrap_or_default();
        let is_usual = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let has_path = Url::parse(&s3.endpoint).is_ok_and(|url| url.path() != "/");
        let newer = FormatGate::MORE_OBJECT_STORES;
        for (is_set, field, gate) in [
            (self.cloud.is_some(), "storage_type", newer),
            (self.is_virtual_hosted, "aws_s3_virtual_hosted_style", newer),
            (!s3.region.chars().all(is_usual), "aws_s3_region", newer),
            (has_path, "aws_s3_endpoint", newer),
            (s3.key_id.is_empty(), "aws_access_key_id", FormatGate::CLOUD_IDENTITY),
        ] {
            if is_set && !txn.supports(gate)? {
                return Err(TxnError::NeedsUpgrade(field).into());
            }
        }
        Ok(())
    }

    /// Adds the settings that are not secret.
    pub(super) fn show_storage(&self, data: &mut Json) {
        match (&self.cloud, &self.bucket) {
            (Some(StoredCloud::Azure(container)), _) => {
                data["azure_account_name"] = container.account.as_str().into();
                data["azure_container_name"] = container.name.as_str().into();
                data["azure_auth_mode"] = container.auth_mode.as_str().into();
                data["azure_client_id"] = container.client_id.as_str().into();
                data["azure_blob_environment"] = container.environment.as_str().into();
                data["azure_endpoint"] = container.endpoint.as_str().into();
            }
            (Some(StoredCloud::Google(bucket)), _) => {
                data["google_gcs_bucket"] = bucket.name.as_str().into();
                data["google_endpoint"] = bucket.endpoint.as_str().into();
            }
            (None, Some(bucket)) => {
                data["aws_s3_bucket"] = bucket.name.as_str().into();
                data["aws_s3_region"] = bucket.region.as_str().into();
                data["aws_s3_endpoint"] = bucket.endpoint.as_str().into();
                data["aws_s3_force_path_style"] = bucket.path_style.into();
                data["aws_s3_virtual_hosted_style"] = self.is_virtual_hosted.into();
                data["aws_access_key_id"] = bucket.key_id.as_str().into();
                data["aws_s3_server_side_encryption"] = (bucket.encryption == "AES256").into();
                data["aws_s3_enable_kms"] = (bucket.encryption == "aws:kms").into();
                data["aws_s3_kms_key"] = bucket.kms_key.as_str().into();
            }
            (None, None) => {}
        }
    }

    /// A warning if a write names the bucket of another store than the one that is used.
    pub(super) fn unused_bucket(&self, call: &Call) -> Option<String> {
        let (own, all) = (
            self.storage_type(),
            [("aws_s3_bucket", S3), ("azure_container_name", AZURE), ("google_gcs_bucket", GOOGLE)],
        );
        let is_set = |field: &str| call.fields.text(field).is_some_and(|text| !text.is_empty());
        let (field, _) = all.into_iter().find(|(field, kind)| *kind != own && is_set(field))?;
        Some(format!("{field} is not used, because storage_type is {own}"))
    }
}

/// The members `bucket`, `is_virtual_hosted` and `cloud` of a schedule after a write.
pub(super) fn written(
    call: &Call,
    known: Option<&Schedule>,
) -> Result<(Option<StoredBucket>, bool, Option<StoredCloud>), Refusal> {
    for field in ["aws_s3_disable_tls", "google_disable_tls"] {
        let is_local = call.fields.text("storage_type") == Some("local");
        if call.fields.boolean(field) == Some(true) && !is_local {
            let text = "is not supported; use an endpoint with http:// on this host";
            return Err(Refusal::field(field, text));
        }
    }
    let kind = call.fields.text("storage_type").or_else(|| known.map(Schedule::storage_type));
    let cloud = match (kind, known.and_then(|known| known.cloud.clone())) {
        (None | Some("local"), _) => None,
        (Some(S3), _) => {
            let bucket =
                s3(call, known.and_then(|known| known.bucket.clone()).unwrap_or_default())?;
            let field = "aws_s3_virtual_hosted_style";
            let is_virtual_hosted = call
                .fields
                .boolean(field)
                .unwrap_or(known.is_some_and(|known| known.is_virtual_hosted));
            if is_virtual_hosted && bucket.path_style {
                return Err(Refusal::field(field, "contradicts aws_s3_force_path_style"));
            }
            return Ok((Some(bucket), is_virtual_hosted, None));
        }
        (Some(AZURE), Some(StoredCloud::Azure(known))) => Some(azure(call, known)?),
        (Some(AZURE), _) => Some(azure(call, StoredContainer::default())?),
        (Some(GOOGLE), Some(StoredCloud::Google(known))) => Some(google(call, known)?),
        (Some(GOOGLE), _) => Some(google(call, StoredGoogleBucket::default())?),
        (Some(_), _) => {
            let text = "must be local, aws-s3, azure-blob or google-gcs";
            return Err(Refusal::field("storage_type", text));
        }
    };
    Ok((None, false, cloud))
}

fn update<const N: usize>(call: &Call, texts: [(&str, &mut String); N]) -> Result<(), Refusal> {
    for (name, value) in texts {
        if let Some(given) = call.fields.text(name) {
            if given.len() > SETTING_BYTES_MAX {
                return Err(Refusal::field(name, "is too long"));
            }
            given.clone_into(value);
        }
    }
    Ok(())
}

fn s3(call: &Call, mut bucket: StoredBucket) -> Result<StoredBucket, Refusal> {
    update(
        call,
        [
            ("aws_s3_bucket", &mut bucket.name),
            ("aws_s3_region", &mut bucket.region),
            ("aws_s3_endpoint", &mut bucket.endpoint),
            ("aws_access_key_id", &mut bucket.key_id),
            ("aws_secret_access_key", &mut bucket.secret),
            ("aws_session_token", &mut bucket.session),
            ("aws_s3_kms_key", &mut bucket.kms_key),
        ],
    )?;
    let given = |name| call.fields.boolean(name);
    bucket.path_style = given("aws_s3_force_path_style").unwrap_or(bucket.path_style);
    let encryption = match (given("aws_s3_enable_kms"), given("aws_s3_server_side_encryption")) {
        (None, None) => None,
        (Some(true), _) => Some("aws:kms"),
        (_, Some(true)) => Some("AES256"),
        _ => Some(""),
    };
    if let Some(encryption) = encryption {
        encryption.clone_into(&mut bucket.encryption);
    }
    if bucket.key_id.is_empty() != bucket.secret.is_empty() {
        let text = "must be set together with aws_secret_access_key";
        return Err(Refusal::field("aws_access_key_id", text));
    }
    Ok(bucket)
}

fn azure(call: &Call, mut container: StoredContainer) -> Result<StoredCloud, Refusal> {
    let given = |field| call.fields.text(field);
    // A key belongs to one account, and a new mode or key replaces the other.
    if given("azure_account_name").is_some_and(|name| name != container.account)
        || matches!(given("azure_auth_mode"), Some("managed" | "environment"))
    {
        container.key.clear();
    }
    if given("azure_account_key").is_some_and(|key| key.is_empty() != container.key.is_empty()) {
        container.auth_mode.clear();
    }
    update(
        call,
        [
            ("azure_account_name", &mut container.account),
            ("azure_container_name", &mut container.name),
            ("azure_account_key", &mut container.key),
            ("azure_auth_mode", &mut container.auth_mode),
            ("azure_client_id", &mut container.client_id),
            ("azure_blob_environment", &mut container.environment),
            ("azure_endpoint", &mut container.endpoint),
        ],
    )?;
    let (field, text) = match (container.auth_mode.as_str(), container.key.is_empty()) {
        ("", _) | ("shared", false) | ("managed" | "environment", true) => {
            return Ok(StoredCloud::Azure(container));
        }
        ("shared", true) => ("azure_account_key", "is required if azure_auth_mode is shared"),
        ("managed" | "environment", false) => {
            ("azure_account_key", "is used only if azure_auth_mode is shared")
        }
        _ => ("azure_auth_mode", "must be shared, managed or environment"),
    };
    Err(Refusal::field(field, text))
}

fn google(call: &Call, mut bucket: StoredGoogleBucket) -> Result<StoredCloud, Refusal> {
    const KEY: &str = "google_service_account_key";
    // The endpoint receives the account's tokens, which a caller without the key must not be able to collect.
    let endpoint = call.fields.text("google_endpoint");
    if endpoint.is_some_and(|new| !new.is_empty() && new != bucket.endpoint)
        && !bucket.key_file.is_empty()
        && call.fields.text(KEY).is_none()
    {
        return Err(Refusal::field(KEY, "must be given again when google_endpoint changes"));
    }
    update(
        call,
        [
            ("google_gcs_bucket", &mut bucket.name),
            (KEY, &mut bucket.key_file),
            ("google_endpoint", &mut bucket.endpoint),
        ],
    )?;
    if !bucket.key_file.is_empty() {
        KeyFile::parse(&bucket.key_file).map_err(|why| Refusal::field(KEY, why))?;
    }
    Ok(StoredCloud::Google(bucket))
}
