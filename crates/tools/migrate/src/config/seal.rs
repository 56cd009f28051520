//! The `seal` blocks of Vault's configuration: as settings of our seals, and as clients that open a snapshot.

use super::{Block, parse};
use crate::Error;
use holdfast_connectors::seal::{Given, Seal};
use serde_json::{Value as Json, json};
use std::path::Path;
use zeroize::Zeroizing;

/// A type of seal. Each setting is our name, and the places where Vault looks for it in turn: environment variables in
/// upper case, and the key in the block.
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) settings: &'static [(&'static str, &'static str)],
    /// Like a setting, but ours names a file or a variable.
    pub(super) secret: (&'static str, &'static str),
}

pub(super) static KINDS: [Kind; 5] = [
    Kind {
        name: "transit",
        settings: &[
            ("address", "VAULT_TRANSIT_SEAL_ADDR address VAULT_ADDR"),
            ("key_name", "VAULT_TRANSIT_SEAL_KEY_NAME key_name"),
            ("mount_path", "VAULT_TRANSIT_SEAL_MOUNT_PATH mount_path"),
            ("namespace", "VAULT_NAMESPACE namespace"),
            ("ca_file", "tls_ca_cert VAULT_CACERT"),
        ],
        secret: ("token_env", "VAULT_TRANSIT_SEAL_TOKEN token VAULT_TOKEN"),
    },
    Kind {
        name: "awskms",
        settings: &[
            ("kms_key_id", "VAULT_AWSKMS_SEAL_KEY_ID kms_key_id"),
            ("region", "region AWS_REGION AWS_DEFAULT_REGION"),
            ("endpoint", "AWS_KMS_ENDPOINT endpoint"),
        ],
        secret: ("credentials_file", "secret_key"),
    },
    Kind {
        name: "gcpckms",
        settings: &[
            ("project", "GOOGLE_PROJECT project"),
            ("region", "GOOGLE_REGION region"),
            ("key_ring", "VAULT_GCPCKMS_SEAL_KEY_RING key_ring"),
            ("crypto_key", "VAULT_GCPCKMS_SEAL_CRYPTO_KEY crypto_key"),
            ("credentials", "GOOGLE_CREDENTIALS credentials"),
        ],
        secret: ("", ""),
    },
    Kind {
        name: "azurekeyvault",
        settings: &[
            ("vault_name", "VAULT_AZUREKEYVAULT_VAULT_NAME vault_name"),
            ("key_name", "VAULT_AZUREKEYVAULT_KEY_NAME key_name"),
            ("tenant_id", "AZURE_TENANT_ID tenant_id"),
            ("client_id", "AZURE_CLIENT_ID client_id"),
            ("environment", "AZURE_ENVIRONMENT environment"),
            ("resource", "AZURE_AD_RESOURCE resource"),
        ],
        secret: ("client_secret_file", "AZURE_CLIENT_SECRET client_secret"),
    },
    Kind {
        name: "pkcs11",
        settings: &[
            ("library", "BAO_HSM_LIB VAULT_HSM_LIB lib"),
            ("token_label", "BAO_HSM_TOKEN_LABEL VAULT_HSM_TOKEN_LABEL token_label"),
            ("key_label", "BAO_HSM_KEY_LABEL VAULT_HSM_KEY_LABEL key_label"),
        ],
        secret: ("pin_env", "BAO_HSM_PIN VAULT_HSM_PIN pin"),
    },
];

pub(super) fn is_variable(place: &str) -> bool {
    place.starts_with(|c: char| c.is_ascii_uppercase())
}

/// The first value that is set in one of the places.
fn find(block: &mut Block, places: &str) -> Option<String> {
    places.split_whitespace().find_map(|place| {
        let value = if is_variable(place) { std::env::var(place).ok() } else { block.text(place) };
        value.filter(|value| !value.is_empty())
    })
}

/// Whether a setting that should be an address or a path contains a credential.
pub(super) fn has_credential(value: &str) -> bool {
    value.contains(['{', '?']) || value.contains("://") && value.contains('@')
}

/// Vault's automatic seal. Has no `Debug`, because it contains secrets.
pub(crate) struct Client {
    pub(crate) seal: Seal,
    pub(crate) given: Given,
}

impl Client {
    /// `stored` is the type in the snapshot.
    pub(crate) fn load(file: &Path, stored: &str) -> Result<Self, Error> {
        let failed = |why: &str| Error::Seal(format!("{}: {why}", file.display()));
        let name = if stored == "hsm-auto" { "pkcs11" } else { stored };
        let Some(kind) = KINDS.iter().find(|kind| kind.name == name) else {
            return Err(Error::Seal(format!(
                "Holdfast has no client for the {name} seal; migrate Vault to a Shamir seal, and save another snapshot"
            )));
        };
        let text = holdfast_text::read(file).map_err(|why| failed(&why.to_string()))?;
        let mut blocks = parse(&[("the configuration", &text)])
            .map_err(|why| failed(&why.to_string()))?
            .labeled("seal");
        blocks.retain(|(label, _)| label == name);
        // During a migration between two seals of one type, the disabled one is the old one.
        let enabled = blocks.iter_mut().position(|(_, block)| block.flag("disabled") != Some(true));
        let Some((_, block)) = blocks.get_mut(enabled.unwrap_or(0)) else {
            return Err(failed(&format!(
                "it has no block seal \"{name}\", which the snapshot needs"
            )));
        };
        let mut settings = match name {
            "awskms" => json!({ "region": "us-east-1" }),
            "transit" => json!({ "token_env": "" }),
            "pkcs11" => json!({ "pin_env": "", "token_label": "" }),
            _ => json!({}),
        };
        (settings["type"], settings["name"]) = (name.into(), "vault".into());
        for (ours, places) in kind.settings {
            match find(block, places) {
                Some(value) if has_credential(&value) => {
                    return Err(failed(&format!(
                        "the seal's {ours} must be a plain address or path"
                    )));
                }
                Some(value) => settings[*ours] = Json::from(value),
                None => {}
            }
        }
        // All values are strings, so the error can only name a missing field.
        let seal: Seal =
            serde_json::from_value(settings).map_err(|why| failed(&format!("the seal: {why}")))?;
        seal.check().map_err(|why| failed(&format!("the seal's {why}")))?;
        let given = given(kind, block).map_err(|why| failed(&why))?;
        Ok(Self { seal, given })
    }
}

fn given(kind: &Kind, block: &mut Block) -> Result<Given, String> {
    let secret = find(block, kind.secret.1);
    // An empty PIN would count as a failed login, and modules lock their token after a few.
    if secret.is_none() && kind.secret.0.ends_with("_env") {
        return Err(format!("the seal has no credential; set one of: {}", kind.secret.1));
    }
    let slot =
        find(block, "BAO_HSM_SLOT VAULT_HSM_SLOT slot").map(|text| match text.strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16),
            None => text.parse(),
        });
    let hash = find(block, "BAO_HSM_RSA_OAEP_HASH VAULT_HSM_RSA_OAEP_HASH rsa_oaep_hash");
    Ok(Given {
        secret: Zeroizing::new(secret.unwrap_or_default()),
        access_key: block.text("access_key").unwrap_or_default(),
        session_token: Zeroizing::new(block.text("session_token").unwrap_or_default()),
        slot: slot.transpose().map_err(|_| "the seal's slot must be a number".to_owned())?,
        oaep_hash: hash.unwrap_or_default().to_lowercase(),
    })
}
