//! Replaces secret values in records by keyed hashes.

use hmac::{Hmac, KeyInit, Mac};
use holdfast_barrier::AuditKey;
use serde::{Serialize, Serializer};
use serde_json::Value as Json;
use sha2::Sha256;

/// Maximum number of values in a body that are hashed individually in an audit record. A larger
/// body is hashed as a whole, which keeps the record much shorter than its request.
const LEAVES_MAX: usize = 1_000;
/// Maximum total bytes of field names in an audited body. A body with more is hashed as a whole.
const NAMES_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of individually hashed values in the audit record of an unauthenticated request.
/// Anyone can send such requests, and a hash is much longer than a number.
const STRANGERS_LEAVES_MAX: usize = 16;
/// Maximum size in bytes of a value that is audited in plaintext. Larger values are hashed.
const PLAIN_BYTES_MAX: usize = 16 * 1024;

/// Hashes values under a device's key. Exists only while its request is processed, so sealing a node removes the key.
#[derive(Clone)]
pub struct Hasher(Option<Hmac<Sha256>>);

impl Hasher {
    /// A hasher under the key that belongs to a device.
    #[must_use]
    pub fn new(audit_key: AuditKey<'_>, accessor: &str) -> Self {
        let mac = Hmac::new_from_slice(&*audit_key.for_device(accessor));
        Self(Some(mac.expect("HMAC takes any key")))
    }

    /// For a sealed node, which has no key: leaves all values out.
    #[must_use]
    pub const fn without_key() -> Self {
        Self(None)
    }

    /// The hash of a string; empty without a key.
    #[must_use]
    pub fn text(&self, text: &str) -> String {
        let Some(key) = &self.0 else {
            return String::new();
        };
        let mut mac = key.clone();
        mac.update(text.as_bytes());
        let mut digits = [0; 64];
        hex::encode_to_slice(mac.finalize().into_bytes(), &mut digits)
            .expect("two digits for each byte");
        ["hmac-sha256:", str::from_utf8(&digits).expect("digits are ASCII")].concat()
    }

    /// Like [`Self::text`], but an empty string stays empty.
    #[must_use]
    pub fn present(&self, text: &str) -> String {
        if text.is_empty() {
            return String::new();
        }
        self.text(text)
    }

    /// The member `name` with its strings and numbers hashed. `None` for null, and without a key.
    pub(crate) fn hide<'a>(
        &'a self,
        name: &'a String,
        value: &'a Json,
        plain: &'a [String],
    ) -> Option<Shown<'a>> {
        if self.0.is_none() || value.is_null() {
            return None;
        }
        Some(match is_large([(name, value)].into_iter(), LEAVES_MAX) {
            true => Shown::Summary(self.text(&value.to_string()).into()),
            false => Shown::Hashed(Hashed(name, value, self, plain)),
        })
    }
}

/// A value as a record shows it.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum Shown<'a> {
    Plain(&'a Json),
    Hashed(Hashed<'a>),
    /// One hash or a count, in place of the whole value.
    Summary(Json),
}

/// A name and its value, which is hashed while it is printed. As in Vault, a string or number stays
/// readable if the name nearest to it is in the list: naming an object reveals none of its members.
pub(crate) struct Hashed<'a>(&'a String, pub(crate) &'a Json, &'a Hasher, &'a [String]);

impl Serialize for Hashed<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Self(name, value, hasher, plain) = *self;
        let below = |name, value| Hashed(name, value, hasher, plain);
        match value {
            Json::Null => out.serialize_unit(),
            Json::Array(items) => out.collect_seq(items.iter().map(|item| below(name, item))),
            Json::Object(all) => out.collect_map(all.iter().map(|(k, v)| (k, below(k, v)))),
            _ if plain.contains(name) && is_short(value) => value.serialize(out),
            // There would be only two hashes, which are easy to tell apart.
            Json::Bool(_) => out.serialize_str("[boolean]"),
            Json::Number(number) => out.serialize_str(&hasher.text(number.as_str())),
            Json::String(text) => out.serialize_str(&hasher.text(text)),
        }
    }
}

pub(crate) fn is_short(value: &Json) -> bool {
    value.to_string().len() <= PLAIN_BYTES_MAX
}

/// Most values that the record of a request contains singly.
pub(crate) const fn leaves_max(has_caller: bool) -> usize {
    if has_caller { LEAVES_MAX } else { STRANGERS_LEAVES_MAX }
}

/// Whether members are too many for a record.
pub(crate) fn is_large<'a>(
    members: impl Iterator<Item = (&'a String, &'a Json)>,
    leaves_max: usize,
) -> bool {
    let (mut leaves, mut names) = (0, 0);
    for (name, value) in members {
        let before = leaves;
        names += name.len();
        measure(value, &mut leaves, &mut names);
        // The name can be hashed, too.
        leaves = leaves.max(before + 1);
    }
    leaves > leaves_max || names > NAMES_BYTES_MAX
}

/// Counts strings, numbers and booleans, and the bytes of member names.
fn measure(value: &Json, leaves: &mut usize, names: &mut usize) {
    match value {
        Json::Array(items) => {
            for item in items {
                measure(item, leaves, names);
            }
        }
        Json::Object(members) => {
            for (name, value) in members {
                *names += name.len();
                measure(value, leaves, names);
            }
        }
        _ => *leaves += 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_memory::SecretKey;
    use serde_json::json;

    fn hide(hasher: &Hasher, value: &Json) -> Json {
        json!(hasher.hide(&String::new(), value, &["b".to_owned()]))
    }

    #[test]
    fn only_names_of_members_stay_readable() {
        let key = SecretKey::from_bytes(&mut [7; 32]);
        let hasher = Hasher::new(AuditKey::new(&key), "file_1");
        let hidden =
            hide(&hasher, &json!({ "a": ["canary", 4711, true, null], "b": { "c": 0.5 } }));
        assert_eq!(hidden["a"][0], hasher.text("canary"));
        assert_eq!(hidden["a"][1], hasher.text("4711"));
        assert_eq!(hidden["b"]["c"], hasher.text("0.5"));
        let text = hidden.to_string();
        assert!(!text.contains("canary") && !text.contains("4711") && !text.contains("true"));
        assert_ne!(Hasher::new(AuditKey::new(&key), "file_2").text("a"), hasher.text("a"));
        assert_eq!(hide(&Hasher::without_key(), &json!("canary")), Json::Null);
    }

    #[test]
    fn large_values_become_one_hash() {
        let hasher = Hasher::new(AuditKey::new(&SecretKey::from_bytes(&mut [7; 32])), "file_1");
        let many: Json = (0..=LEAVES_MAX).map(Json::from).collect();
        assert!(hide(&hasher, &many).is_string());
        let name = json!({ "n".repeat(NAMES_BYTES_MAX + 1): 1 });
        assert!(hide(&hasher, &name).is_string());
    }
}
