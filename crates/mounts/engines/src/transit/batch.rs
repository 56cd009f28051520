//! Requests with one input or with a list of inputs in `batch_input`.

use super::work::{Results, item};
use crate::support::fields::{number, refused};
use data_encoding::BASE64_MIME_PERMISSIVE;
use holdfast_contract::{Call, Field, FieldKind, Fields, Object, Refusal, Reply};
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

/// Maximum number of items in the `batch_input` of a transit request.
const ITEMS_MAX: usize = 10_000;

pub(super) const BATCH_INPUT: Field = Field::new(
    "batch_input",
    FieldKind::Any,
    "A list of up to 10,000 objects with the fields of single requests, to process together. Other input fields are then ignored.",
);
pub(super) const PARTIAL_FAILURE: Field = number(
    "partial_failure_response_code",
    "HTTP status if some items of a batch fail and others succeed; 400 by default.",
);
pub(super) const NONCE: Field = refused(
    "nonce",
    FieldKind::Text,
    "The server chooses each nonce. For deterministic ciphertexts, create a key with `convergent_encryption`.",
);
pub(super) const IV: Field = refused("iv", FieldKind::Text, "AES-CBC is not available.");
pub(super) const SIGNATURE_CONTEXT: Field = refused(
    "signature_context",
    FieldKind::Text,
    "Only pure Ed25519 is available, not Ed25519ctx or Ed25519ph.",
);

fn missing(name: &str) -> Refusal {
    let advice = match name {
        "input" => "; unlike Vault, Holdfast does not take it as empty: send \"\" for that",
        _ => "",
    };
    Refusal::field(name, &format!("is required (missing {name}){advice}"))
}

/// One input.
pub(super) enum Item<'a> {
    Single(&'a Fields),
    InBatch(&'a Object),
}

impl<'a> Item<'a> {
    /// A text field, which may be empty.
    fn raw(&self, name: &str) -> Result<Option<&'a str>, Refusal> {
        match self {
            Self::Single(fields) => Ok(fields.text(name)),
            Self::InBatch(object) => match object.get(name) {
                None | Some(Json::Null) => Ok(None),
                Some(Json::String(text)) => Ok(Some(text)),
                Some(_) => Err(Refusal::field(name, "must be a string")),
            },
        }
    }

    /// A text field. Empty strings count as missing.
    pub(super) fn text(&self, name: &str) -> Result<Option<&'a str>, Refusal> {
        Ok(self.raw(name)?.filter(|text| !text.is_empty()))
    }

    /// Applies the declaration of a refused text field, which the pipeline checks only outside of batches.
    pub(super) fn check_refused(&self, field: &Field) -> Result<(), Refusal> {
        let value = self.text(field.name)?;
        if value.is_none() || value == field.default().as_ref().and_then(Json::as_str) {
            return Ok(());
        }
        let what = format!("is not supported; leave it out. {}", field.help);
        Err(Refusal::field(field.name, &what))
    }

    /// A required text field that must not be empty.
    pub(super) fn required(&self, name: &str) -> Result<&'a str, Refusal> {
        self.text(name)?.ok_or_else(|| missing(name))
    }

    /// A field in base 64; empty if it is missing.
    pub(super) fn bytes(&self, name: &str) -> Result<Zeroizing<Vec<u8>>, Refusal> {
        self.raw(name)?.map_or_else(
            || Ok(Zeroizing::default()),
            |text| {
                base64(text)
                    .ok_or_else(|| Refusal::field(name, "must be base 64 (illegal base64 data)"))
            },
        )
    }

    /// A field in base 64 that must be present, but may be empty.
    pub(super) fn required_bytes(&self, name: &str) -> Result<Zeroizing<Vec<u8>>, Refusal> {
        if self.raw(name)?.is_none() {
            return Err(missing(name));
        }
        self.bytes(name)
    }

    /// The field `key_version`; 0 if it is missing.
    pub(super) fn key_version(&self) -> Result<u32, Refusal> {
        let number = match self {
            Self::Single(fields) => fields.integer("key_version"),
            Self::InBatch(object) => match object.get("key_version") {
                None | Some(Json::Null) => None,
                Some(Json::String(text)) => Some(text.parse().unwrap_or(-1)),
                Some(other) => Some(other.as_i64().unwrap_or(-1)),
            },
        };
        let number = u32::try_from(number.unwrap_or(0)).ok();
        number.ok_or_else(|| Refusal::field("key_version", "must not be negative"))
    }
}

/// Decodes base64 as Go does: ignores line breaks, and the bits that are left over at the end.
pub(crate) fn base64(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    // The library would decode several padded texts in a row.
    if text.trim_end_matches(['=', '\r', '\n']).contains('=') {
        return None;
    }
    BASE64_MIME_PERMISSIVE.decode(text.as_bytes()).ok().map(Zeroizing::new)
}

/// The inputs of a request.
pub(super) struct Batch<'a> {
    pub(super) items: Vec<Item<'a>>,
    /// Whether the client sent `batch_input`.
    pub(super) is_list: bool,
    /// A member that every result in a list has, also after an error, with its default.
    always: Option<(&'static str, Json)>,
}

impl<'a> Batch<'a> {
    /// The inputs of a call.
    pub(super) fn of(call: &'a Call) -> Result<Self, Refusal> {
        let Some(list) = call.fields.json("batch_input") else {
            return Ok(Self {
                items: vec![Item::Single(&call.fields)],
                is_list: false,
                always: None,
            });
        };
        let wrong = || Refusal::field("batch_input", "must be a list of objects");
        let list = list.as_array().ok_or_else(wrong)?;
        if list.is_empty() || list.len() > ITEMS_MAX {
            let empty = if list.is_empty() { " (missing batch input to process)" } else { "" };
            let what = format!("must contain 1 to {ITEMS_MAX} items{empty}");
            return Err(Refusal::field("batch_input", &what));
        }
        let object = |item: &'a Json| item.as_object().map(Item::InBatch).ok_or_else(wrong);
        Ok(Self {
            items: list.iter().map(object).collect::<Result<_, _>>()?,
            is_list: true,
            always: None,
        })
    }

    /// Gives every result in a list a member.
    pub(super) fn always(mut self, name: &'static str, default: impl Into<Json>) -> Self {
        self.always = Some((name, default.into()));
        self
    }

    /// Whether the items have a context. All must have one, or none.
    pub(super) fn has_contexts(&self) -> Result<bool, Refusal> {
        let has = |item: &&Item<'_>| matches!(item.text("context"), Ok(Some(_)));
        let count = self.items.iter().filter(has).count();
        if count > 0 && count < self.items.len() {
            let what = "context should be set either in all the request blocks or in none";
            return Err(Refusal::field("batch_input", what));
        }
        Ok(count > 0)
    }

    /// Prepares each item. An error of one item does not end the request.
    pub(super) fn each<T>(
        &self,
        mut prepare: impl FnMut(&Item<'a>) -> Result<T, Refusal>,
    ) -> Result<Results<T>, Refusal> {
        self.items.iter().map(|one| item(prepare(one))).collect()
    }

    /// The response with a result for each item, in the order of the request.
    pub(super) fn reply(&self, results: Results<Object>) -> Result<Reply, Refusal> {
        if !self.is_list {
            let only = results.into_iter().next().ok_or(Refusal::Internal("no result"))?;
            return only.map(Reply::data).map_err(Refusal::Invalid);
        }
        let mut list = Vec::with_capacity(results.len());
        for (item, result) in self.items.iter().zip(results) {
            let mut object = result.unwrap_or_else(|error| {
                let mut object = Object::new();
                object.insert("error".to_owned(), error.into());
                object
            });
            if let Some((name, default)) = &self.always {
                object.entry(*name).or_insert_with(|| default.clone());
            }
            let reference = item.raw("reference").ok().flatten().unwrap_or_default();
            object.insert("reference".to_owned(), reference.into());
            list.push(Json::Object(object));
        }
        Ok(Reply::json(json!({ "batch_results": list })))
    }

    /// Names the fields of an encryption that stand beside the list, where they have no effect.
    pub(super) fn warn_of_ignored(&self, call: &Call, mut reply: Reply) -> Reply {
        for name in ["associated_data", "context", "key_version"] {
            let is_set = call.fields.text(name).is_some_and(|text| !text.is_empty())
                || call.fields.integer(name).is_some_and(|number| number != 0);
            if self.is_list && is_set {
                reply = reply
                    .warn(format!("{name} is ignored beside batch_input; set it in each item"));
            }
        }
        reply
    }

    /// Like [`Self::reply`], with status 400 if an item failed, or the requested status if others succeeded.
    pub(super) fn strict_reply(
        &self,
        call: &Call,
        results: Results<Object>,
    ) -> Result<Reply, Refusal> {
        let failed = results.iter().filter(|result| result.is_err()).count();
        let partly = failed < results.len();
        let mut reply = self.warn_of_ignored(call, self.reply(results)?);
        if failed > 0 {
            let requested = call.fields.integer("partial_failure_response_code").filter(|_| partly);
            let status = requested.and_then(|code| u16::try_from(code).ok());
            // Other codes are not final, or do not allow a body.
            let status =
                status.filter(|code| (200..600).contains(code) && ![204, 205, 304].contains(code));
            if requested.is_some() && status.is_none() {
                reply = reply.warn("partial_failure_response_code is not possible; using 400");
            }
            reply.status = Some(status.unwrap_or(400));
        }
        Ok(reply)
    }
}

/// Splits a ciphertext, signature or HMAC such as `vault:v1:…` into version and content.
pub(super) fn split<'a>(kind: &str, text: &'a str) -> Result<(u32, &'a str), Refusal> {
    let invalid = |why: &str| {
        Refusal::Invalid(format!(
            "invalid {kind}: {why}; it must begin with `vault:v` and a version"
        ))
    };
    let rest = text.strip_prefix("vault:v").ok_or_else(|| invalid("no prefix"))?;
    let (version, content) =
        rest.split_once(':').ok_or_else(|| invalid("wrong number of fields"))?;
    let version = version.parse().map_err(|_| invalid("version number could not be decoded"))?;
    Ok((version, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_is_decoded_as_in_go() {
        assert_eq!(*base64("adba32==").unwrap(), [0x69, 0xd6, 0xda, 0xdf]);
        assert!(base64("YQ==YQ==").is_none());
        assert_eq!(*base64("aGVs\r\nbG8=\n").unwrap(), b"hello");
        assert!(base64("aGVs bG8=").is_none() && base64("aGVsbG8").is_none());
    }

    #[test]
    fn version_and_content_are_split() {
        assert_eq!(split("HMAC", "vault:v12:a:b").ok(), Some((12, "a:b")));
        for text in ["", "vault:1:a", "vault:v:a", "vault:v-1:a", "vault:v1", "v1:a"] {
            assert!(split("HMAC", text).is_err(), "{text}");
        }
    }
}
