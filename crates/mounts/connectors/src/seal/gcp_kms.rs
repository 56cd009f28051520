//! A key of Google Cloud KMS.
//!
//! The cluster's id is the additional authenticated data, so KMS decrypts nothing of another cluster. Both directions carry
//! CRC32C checksums: a key that was damaged before it was encrypted could never unseal the cluster.

use super::{Error, read_secret};
use crate::google::identity::{self, failed};
use crate::http::{Request, is_protected};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use crc::{CRC_32_ISCSI, Crc, NoTable};
use holdfast_cloud::Expiring;
use holdfast_cloud::google::Token;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use std::path::PathBuf;
use std::sync::Arc;
use zeroize::Zeroizing;

const DAMAGED: &str = "data was damaged on the way to or from Cloud KMS: its checksum is wrong";

/// A key of Google Cloud KMS.
///
/// Credentials come from `credentials`, or else from the node's Google identity. The type can also be written `gcp-kms`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GcpKms {
    /// Name of the seal.
    pub name: String,
    /// ID of the key ring's project.
    pub project: String,
    /// Location of the key ring, such as `global` or `europe-west1`.
    pub region: String,
    /// Name of the key ring.
    pub key_ring: String,
    /// Name of a symmetric key in the key ring.
    pub crypto_key: String,
    /// Cloud KMS endpoint URL, such as that of Private Service Connect. The default is the global endpoint.
    #[serde(default)]
    pub endpoint: String,
    /// File with a service account key or a configuration of workload identity federation, with mode 0600.
    pub credentials: Option<PathBuf>,
}

impl GcpKms {
    pub(super) fn check(&self) -> Result<(), String> {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
        for (setting, text) in [
            ("project", &self.project),
            ("region", &self.region),
            ("key_ring", &self.key_ring),
            ("crypto_key", &self.crypto_key),
        ] {
            if text.trim_matches('.').is_empty() || !text.chars().all(plain) {
                return Err(format!("{setting} must be a single name, without slashes"));
            }
        }
        if !self.endpoint.is_empty() && !is_protected(&self.endpoint) {
            return Err("endpoint must be a URL such as https://HOST".to_owned());
        }
        Ok(())
    }

    pub(super) async fn encrypt(&self, cluster: &str, key: &[u8; 32]) -> Result<Vec<u8>, Error> {
        let answer = Box::pin(self.call("encrypt", cluster, "plaintext", key)).await?;
        if answer["verifiedPlaintextCrc32c"] != true
            || answer["verifiedAdditionalAuthenticatedDataCrc32c"] != true
        {
            return Err(Error::refused(DAMAGED));
        }
        // Google may name the project by its number.
        let version = answer["name"].as_str().unwrap_or_default();
        if !version.contains(&format!("/{}/", self.key_in_project())) {
            return Err(Error::refused("Cloud KMS encrypted with another key"));
        }
        Ok(checked(&answer, "ciphertext")?.to_vec())
    }

    pub(super) async fn decrypt(
        &self,
        cluster: &str,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        // The ciphertext names the version, so this also works after a rotation of the key.
        let answer = Box::pin(self.call("decrypt", cluster, "ciphertext", encrypted)).await?;
        checked(&answer, "plaintext")
    }

    pub(super) async fn is_outdated(&self, cluster: &str, encrypted: &[u8]) -> Result<bool, Error> {
        let answer = Box::pin(self.call("decrypt", cluster, "ciphertext", encrypted)).await?;
        // Google omits the field if it is false.
        Ok(answer["usedPrimary"] != true)
    }

    fn key_in_project(&self) -> String {
        let (region, ring, key) = (&self.region, &self.key_ring, &self.crypto_key);
        format!("locations/{region}/keyRings/{ring}/cryptoKeys/{key}")
    }

    async fn call(
        &self,
        action: &str,
        cluster: &str,
        field: &str,
        data: &[u8],
    ) -> Result<Json, Error> {
        let token = self.token().await?;
        let base_url = match self.endpoint.trim_end_matches('/') {
            "" => format!("https://cloudkms.{}", token.domain),
            own => own.to_owned(),
        };
        let (project, key) = (&self.project, self.key_in_project());
        let mut body = json!({});
        for (name, bytes) in [(field, data), ("additionalAuthenticatedData", cluster.as_bytes())] {
            body[name] = STANDARD.encode(bytes).into();
            body[format!("{name}Crc32c")] = checksum(bytes).into();
        }
        let request = Request::post(format!("{base_url}/v1/projects/{project}/{key}:{action}"));
        let request = request.bearer(&token.secret).json(&body).idempotent();
        Ok(request.send().await?.accepted()?.json()?)
    }

    async fn token(&self) -> Result<Arc<Expiring<Token>>, Error> {
        let token = match &self.credentials {
            Some(path) => identity::new_chain().with_credentials(read_secret(path)?).token().await,
            None => identity::chain_for(&self.endpoint, "")?.token().await,
        };
        Ok(token.map_err(failed)?)
    }
}

/// CRC32C in decimal, as JSON has 64-bit numbers. Without a table, its time does not depend on the key.
fn checksum(bytes: &[u8]) -> String {
    Crc::<u32, NoTable>::new(&CRC_32_ISCSI).checksum(bytes).to_string()
}

/// The bytes in a field of a response, if they have the checksum beside them.
fn checked(answer: &Json, field: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    let bytes = STANDARD.decode(answer[field].as_str().unwrap_or_default());
    let bytes = Zeroizing::new(bytes.unwrap_or_default());
    if bytes.is_empty() || answer[format!("{field}Crc32c")] != checksum(&bytes) {
        return Err(Error::refused(DAMAGED));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seal::Seal;
    use holdfast_doubles::google::{self, Damage};
    use std::io::Write as _;

    fn seal(change: &Json) -> Seal {
        let mut settings = json!({
            "type": "gcp-kms", "name": "kms", "project": "proj", "region": "global", "key_ring": "ring", "crypto_key": "unseal",
        });
        for (name, value) in change.as_object().unwrap() {
            settings[name] = value.clone();
        }
        serde_json::from_value(settings).unwrap()
    }

    #[test]
    fn settings_that_would_change_the_url_are_refused() {
        assert_eq!(seal(&json!({})).check(), Ok(()));
        for (name, value) in [
            ("crypto_key", "unseal/cryptoKeyVersions/1"),
            ("key_ring", ".."),
            ("region", ""),
            ("endpoint", "http://kms.invalid"),
        ] {
            let error = seal(&json!({ name: value })).check().unwrap_err();
            assert!(error.starts_with(name), "{error}");
        }
    }

    #[tokio::test]
    async fn key_returns_only_to_its_cluster_and_only_undamaged() {
        let double = google::start_plain().await;
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(double.key_file.as_bytes()).unwrap();
        let seal = seal(&json!({ "endpoint": double.url, "credentials": file.path() }));
        let key = Zeroizing::new([7; 32]);
        let encrypted = seal.encrypt("ours", &key).await.unwrap().bytes;
        assert_eq!(*seal.decrypt("ours", &encrypted).await.unwrap(), *key);
        let other = seal.decrypt("other", &encrypted).await.err().unwrap();
        assert!(other.to_string().contains("Decryption failed"), "{other}");
        for damage in [Damage::ChecksumLost, Damage::Response] {
            double.google.lock().unwrap().damage = Some(damage);
            let error = seal.encrypt("ours", &key).await.err();
            assert_eq!(error, Some(Error::refused(DAMAGED)));
        }
        let error = seal.decrypt("ours", &encrypted).await.err();
        assert_eq!(error, Some(Error::refused(DAMAGED)));
    }
}
