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
        bytes(
            &self.call("Encrypt", cluster, body).await?,
            "CiphertextBlob",
        )
    }

    pub(super) async fn decrypt(
        &self,
        cluster: &str,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        // KMS knows which key it was, also when an alias names another one now.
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

    /// KMS keeps all material of a key that it rotates. An operator rotates by pointing an alias to another key.
    pub(super) async fn is_outdated(&self, cluster: &str, encrypted: &[u8]) -> Result<bool, Error> {
        if !self.kms_key_id.contains("alias/") {
            return Ok(false);
        }
        let body = json!({ "CiphertextBlob": STANDARD.encode(encrypted) });
        let old = self.call("Decrypt", cluster, body).await?;
        let body = json!({ "KeyId": self.kms_key_id, "Plaintext": STANDARD.encode([0; 32]) });
        Ok(self.call("Encrypt", cluster, body).await?["KeyId"] != old["KeyId"])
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
        let kms = Api {
            service: KMS,
            key,
            region: &self.region,
            endpoint: &self.endpoint,
        };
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
    use super::profile;

    #[test]
    fn credentials_are_those_of_the_default_profile() {
        let file = "[other]\naws_access_key_id = A\naws_secret_access_key = B\n[default]\n# x\naws_access_key_id=C\naws_secret_access_key = D=\n[last]\naws_session_token = E";
        let key = profile(file).unwrap();
        assert_eq!(
            (key.id.as_str(), key.secret.as_str(), key.token.as_str()),
            ("C", "D=", "")
        );
        assert!(profile("[other]\naws_access_key_id = A\naws_secret_access_key = B").is_none());
        assert!(profile("aws_access_key_id = A").is_none());
    }
}
