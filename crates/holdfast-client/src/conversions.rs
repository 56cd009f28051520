//! What all typed calls share: conversions whose errors name a field, but never its value.

use crate::client::Client;
use crate::expiry::Moment;
use crate::numbers::{ROUNDED, parse_json};
use crate::request::Request;
use crate::sdk_error::{ErrorKind, SdkError};
use crate::send::parse;
use crate::token::Token;
use crate::wrapping::WrapInfo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use serde_value::Value;
use std::fmt;
use std::time::Duration;
use zeroize::Zeroizing;

/// A password or private key. `Debug` hides it, and this copy is wiped when it is dropped.
#[derive(Clone, Deserialize)]
#[serde(from = "String")]
pub struct SecretText(Zeroizing<String>);

impl SecretText {
    /// The text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for SecretText {
    fn from(text: String) -> Self {
        Self(Zeroizing::new(text))
    }
}

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[secret]")
    }
}

/// When and with which token a response was asked for.
pub(crate) struct Grant {
    pub(crate) asked: Moment,
    pub(crate) token: Option<Token>,
}

impl Client {
    /// Sends a request, and decodes the part of the body that a JSON pointer names.
    pub(crate) async fn typed<T: DeserializeOwned>(
        &self,
        request: Request,
        part: &str,
    ) -> Result<T, SdkError> {
        Ok(self.granted(request, part).await?.0)
    }

    /// Like [`Self::typed`], for a response with a TTL.
    pub(crate) async fn granted<T: DeserializeOwned>(
        &self,
        request: Request,
        part: &str,
    ) -> Result<(T, Grant), SdkError> {
        let path = request.path.clone();
        let decoded = async {
            let (raw, token) = self.exchange(&request).await?;
            let grant = Grant { asked: raw.asked, token };
            let response = parse(raw)?;
            let is_wrapped = response.is_wrapped();
            let body = response.body.unwrap_or_default();
            if is_wrapped && part != "/wrap_info" {
                let mut error = SdkError::new(
                    ErrorKind::Wrapped,
                    "the response is wrapped, or waits for approval",
                );
                error.wrap_info = Some(WrapInfo::new(body["wrap_info"].clone())?.into());
                return Err(error);
            }
            Ok((decode(body.pointer(part).unwrap_or(&Json::Null))?, grant))
        };
        decoded.await.map_err(|error| error.about(path))
    }

    /// Sends a request whose response has no content.
    pub(crate) async fn done(&self, request: Request) -> Result<(), SdkError> {
        self.typed::<Json>(request, "").await.map(drop)
    }
}

pub(crate) fn decode<T: DeserializeOwned>(value: &Json) -> Result<T, SdkError> {
    serde_path_to_error::deserialize(value).map_err(|error| {
        // serde quotes the value, so its error is not kept as the cause.
        let (path, text) = (error.path(), error.inner().to_string());
        let place = match path.iter().len() {
            0 => "the data".to_owned(),
            _ => format!("field `{path}`"),
        };
        let begins = |starts: [&str; 2]| starts.iter().any(|start| text.starts_with(start));
        let why = match text.rsplit_once(", expected ") {
            _ if begins(["missing field `", "unknown field `"]) => format!("{text} in {place}"),
            Some((_, wanted)) if text.starts_with("invalid type: string") => {
                format!("{place} is a string; expected {wanted}")
            }
            Some((_, wanted)) if begins(["invalid type: ", "invalid value: "]) => {
                format!("{place} is not {wanted}")
            }
            _ => format!("{place} does not fit its type"),
        };
        SdkError::new(ErrorKind::Decode, why)
    })
}

pub(crate) fn encode(value: &impl Serialize) -> Result<Json, SdkError> {
    let invalid = |why| SdkError::new(ErrorKind::InvalidRequest, why);
    // serde_json writes these as null, so another data model has to show them.
    if serde_value::to_value(value).is_ok_and(|value| !is_finite(&value)) {
        return Err(invalid("JSON cannot store NaN or an infinite number"));
    }
    // `to_value` would turn 0.1_f32 into 0.10000000149011612.
    let text = Zeroizing::new(serde_json::to_vec(value).unwrap_or_default());
    let value = parse_json(&text).map_err(|_| invalid(ROUNDED))?.filter(Json::is_object);
    value.ok_or_else(|| invalid("a secret must be a struct, or a map with string keys"))
}

fn is_finite(value: &Value) -> bool {
    match value {
        Value::Option(Some(inner)) | Value::Newtype(inner) => is_finite(inner),
        Value::F32(float) => float.is_finite(),
        Value::F64(float) => float.is_finite(),
        Value::Seq(items) => items.iter().all(is_finite),
        Value::Map(members) => members.values().all(is_finite),
        _ => true,
    }
}

/// A TTL in whole seconds, rounded up: zero would select the server's default.
pub(crate) fn ttl_text(ttl: Duration) -> String {
    format!("{}s", ttl.as_millis().div_ceil(1000).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::collections::BTreeMap;

    #[test]
    fn floats_are_written_as_they_are_or_refused() {
        let written = |float: f32| encode(&BTreeMap::from([("a", [Some(float), None])])).ok();
        assert_eq!(
            [0.1, f32::NAN, f32::INFINITY].map(written),
            [Some(json!({ "a": [0.1, null] })), None, None]
        );
    }

    #[test]
    fn errors_name_the_field_and_not_its_value() {
        #[derive(Debug, Deserialize)]
        enum Mode {
            On,
        }
        let secret = json!({ "port": "canary, expected canary" });
        let number = decode::<BTreeMap<String, u16>>(&secret).unwrap_err();
        assert_eq!(number.to_string(), "field `port` is a string; expected u16");
        let variant = decode::<BTreeMap<String, Mode>>(&secret).unwrap_err();
        assert_eq!(format!("{variant:?}"), "Decode: field `port` does not fit its type");
    }
}
