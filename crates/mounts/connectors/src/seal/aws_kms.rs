//! A key of AWS KMS.
//!
//! The cluster's id is the encryption context, so KMS decrypts nothing of another cluster, and its own log shows for which
//! cluster a key was used.

use super::{Error, read_secret};
use crate::aws::Key;
use crate::aws::json::{self, Api, KMS};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use zeroize::Zeroizing;

/// A key of AWS KMS.
///
/// Credentials come from `credentials_file`, or else from the node's AWS identity: environment
/// variables, IRSA, the shared files, EKS Pod Identity, or an ECS task or EC2 instance role.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsKms {
    /// Name of the seal.
    pub name: String,
    /// ID, ARN or alias (`alias/NAME`) of a symmetric KMS key.
    pub kms_key_id: String,
    /// AWS region of the key.
    pub region: String,
    /// KMS endpoint URL, such as a VPC endpoint. The default is the regional endpoint.
    #[serde(default)]
    pub endpoint: String,
    /// AWS shared credentials file, with mode 0600. Its `default` profile is used.
    pub credentials_file: Option<PathBuf>,
}

impl AwsKms {
    pub(super) fn check(&self) -> Result<(), String> {
        if self.kms_key_id.is_empty() {
            return Err("kms_key_id must not be empty".to_owned());
        }
        let endpoint = json::endpoint(&KMS, &self.region, &self.endpoint);
        endpoint.map(drop).map_err(|error| error.to_string())
    }

    pub(super) async fn encrypt(&self, cluster: &str, key: &[u8; 32]) -> Result<Vec<u8>, Error> {
        let text = Zeroizing::new(STANDARD.encode(key));
        let body = json!({ "KeyId": self.kms_key_id, "Plaintext": text.as_str() });
        bytes(&self.call("Encrypt", cluster, body).await?, "CiphertextBlob")
    }

    pub(super) async fn decrypt(
        &self,
        cluster: &str,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        // KMS knows which key it was, so a node still unseals after `kms_key_id` has changed.
        let body = json!({ "CiphertextBlob": STANDARD.encode(encrypted) });
        let key = bytes(&self.call("Decrypt", cluster, body).await?, "Plaintext")?;
        Ok(Zeroizing::new(key))
    }

    /// Decrypts what was encrypted without a context. An empty key stands for the identity of the process.
    pub(super) async fn decrypt_as(
        &self,
        key: &Key,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let body = json!({ "CiphertextBlob": STANDARD.encode(encrypted) });
        let plaintext = bytes(&self.call_as(key, "Decrypt", body).await?, "Plaintext")?;
        Ok(Zeroizing::new(plaintext))
    }

    /// Whether `kms_key_id` names another key than that of the ciphertext. KMS keeps all material of a key that it rotates.
    pub(super) async fn is_outdated(&self, cluster: &str, encrypted: &[u8]) -> Result<bool, Error> {
        let body = json!({ "CiphertextBlob": STANDARD.encode(encrypted) });
        let used = key_arn(&self.call("Decrypt", cluster, body).await?)?;
        if names_key(&self.kms_key_id, &used) {
            return Ok(false);
        }
        // This resolves an alias without the permission for DescribeKey.
        let body = json!({ "KeyId": self.kms_key_id, "Plaintext": STANDARD.encode([0; 32]) });
        let configured = key_arn(&self.call("Encrypt", cluster, body).await?)?;
        Ok(!names_key(&configured, &used))
    }

    async fn call(
        &self,
        action: &'static str,
        cluster: &str,
        mut body: Json,
    ) -> Result<Json, Error> {
        body["EncryptionContext"] = json!({ "holdfast_cluster": cluster });
        self.call_as(&self.credentials()?, action, body).await
    }

    async fn call_as(&self, key: &Key, action: &'static str, body: Json) -> Result<Json, Error> {
        let kms = Api { service: KMS, key, region: &self.region, endpoint: &self.endpoint };
        Ok(kms.call(action, &body).await?)
    }

    /// An empty key stands for the node's identity.
    fn credentials(&self) -> Result<Key, Error> {
        let Some(path) = &self.credentials_file else {
            return Ok(Key::default());
        };
        let text = "must contain aws_access_key_id and aws_secret_access_key";
        profile(&read_secret(path)?).ok_or_else(|| Error::File(path.clone(), text.to_owned()))
    }
}

fn key_arn(answer: &Json) -> Result<String, Error> {
    let arn = answer["KeyId"].as_str().map(str::to_owned);
    arn.ok_or_else(|| Error::refused("KMS did not name the key that it used"))
}

/// Whether an ID or ARN names this key. The replicas of a multi-Region key share their ID and material.
fn names_key(name: &str, arn: &str) -> bool {
    let id = arn.split_once(":key/").map_or(arn, |(_, id)| id);
    name == arn || name == id || (id.starts_with("mrk-") && name.ends_with(&format!(":key/{id}")))
}

fn bytes(answer: &Json, field: &str) -> Result<Vec<u8>, Error> {
    STANDARD
        .decode(answer[field].as_str().unwrap_or_default())
        .ok()
        .filter(|bytes| !bytes.is_empty())
        .ok_or_else(|| Error::refused("KMS answered with unexpected data"))
}

/// The profile `default` of a file with credentials.
fn profile(text: &str) -> Option<Key> {
    let mut lines = text.lines().map(str::trim);
    let mut key = Key::default();
    // A file without profiles is accepted too.
    if text.contains('[') {
        lines.find(|line| *line == "[default]")?;
    }
    for line in lines.take_while(|line| !line.starts_with('[')) {
        let Some((name, value)) = line.split_once('=') else {
            continue;
        };
        let value = value.trim().to_owned();
        match name.trim() {
            "aws_access_key_id" => key.id = value,
            "aws_secret_access_key" => key.secret = value.into(),
            "aws_session_token" => key.token = value.into(),
            _ => {}
        }
    }
    (!key.id.is_empty() && !key.secret.is_empty()).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::{names_key, profile};

    #[test]
    fn only_multi_region_keys_match_across_regions() {
        let arn = |region, id| format!("arn:aws:kms:{region}:1:key/{id}");
        assert!(names_key(&arn("b", "mrk-1"), &arn("a", "mrk-1")));
        assert!(!names_key(&arn("a", "mrk-2"), &arn("a", "mrk-1")));
        assert!(!names_key(&arn("b", "1"), &arn("a", "1")));
        assert!(!names_key("alias/mrk-1", &arn("a", "mrk-1")));
    }

    #[test]
    fn credentials_are_those_of_the_default_profile() {
        let file = "[other]\naws_access_key_id = A\naws_secret_access_key = B\n[default]\n# x\naws_access_key_id=C\naws_secret_access_key = D=\n[last]\naws_session_token = E";
        let key = profile(file).unwrap();
        assert_eq!((key.id.as_str(), key.secret.as_str(), key.token.as_str()), ("C", "D=", ""));
        assert!(profile("[other]\naws_access_key_id = A\naws_secret_access_key = B").is_none());
        assert!(profile("aws_access_key_id = A").is_none());
    }
}
