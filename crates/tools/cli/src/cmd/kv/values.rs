//! Reads the values of all secrets below a path.

use super::Location;
use crate::failure::Failure;
use crate::output::print_stderr;
use crate::response::optional;
use crate::session::Session;
use futures::StreamExt as _;
use holdfast_client::{CallError, Request, ServerRefusal};
use serde_json::{Map, Value as Json};
use zeroize::Zeroizing;

const AT_ONCE: usize = 8;

/// A secret that was read.
pub(crate) struct SecretValues {
    /// The path as people write it.
    pub(crate) path: String,
    pub(crate) is_versioned: bool,
    /// `owner` in the custom metadata.
    pub(crate) owner: Option<String>,
    pub(crate) fields: Map<String, Json>,
}

/// The secrets below a path, and the paths that the token cannot read.
#[derive(Default)]
pub(crate) struct Below {
    pub(crate) secrets: Vec<SecretValues>,
    pub(crate) refused: Vec<String>,
}

impl SecretValues {
    /// All texts and numbers with the keys that contain them, also those in a JSON text.
    pub(crate) fn values(&self) -> Vec<(&str, Zeroizing<String>)> {
        let mut values = Vec::new();
        for (key, value) in &self.fields {
            let mut found = Vec::new();
            collect(value, &mut found);
            values.extend(found.into_iter().map(|value| (key.as_str(), value)));
        }
        values
    }
}

fn collect(value: &Json, found: &mut Vec<Zeroizing<String>>) {
    match value {
        Json::String(text) => {
            found.push(Zeroizing::new(text.clone()));
            if let Ok(inner @ (Json::Object(_) | Json::Array(_))) = serde_json::from_str(text) {
                collect(&inner, found);
            }
        }
        Json::Number(number) => found.push(Zeroizing::new(number.to_string())),
        Json::Array(items) => items.iter().for_each(|item| collect(item, found)),
        Json::Object(fields) => fields.values().for_each(|field| collect(field, found)),
        Json::Null | Json::Bool(_) => {}
    }
}

/// Reads the secret at a path, and all below it.
pub(crate) async fn read_below(session: &Session, path: &str) -> Result<Below, Failure> {
    let top = Location::find(session, path).await?;
    let mut below = Below::default();
    let mut found = false;
    if !top.path().is_empty() {
        found = add(&mut below, &top, read(session, &top).await)?;
    }
    let list = top.route("metadata");
    let names = match session.client.call(Request::scan(&list)).await {
        Ok(response) => response.keys(),
        Err(error) if error.status() == Some(404) => Vec::new(),
        Err(error) if error.status() == Some(403) && found => {
            print_stderr(&format!("warning: your token cannot list what is below {path}"));
            Vec::new()
        }
        Err(error) => {
            let hint = format!(
                "To find the secrets of a folder, the token needs the capability `scan` on {list}/."
            );
            return Err(Failure::from(error).with_hint(&hint));
        }
    };
    let names = names.into_iter().filter(|name| !name.ends_with('/'));
    let places: Vec<Location> = names
        .map(|name| {
            let parts = [top.path(), &name].into_iter().filter(|part| !part.is_empty());
            top.at(&parts.collect::<Vec<_>>().join("/"))
        })
        .collect();
    let total = places.len();
    let reads = places.into_iter().map(|place| async move { (read(session, &place).await, place) });
    let mut reads = futures::stream::iter(reads).buffered(AT_ONCE);
    while let Some((secret, place)) = reads.next().await {
        found |= add(&mut below, &place, secret)?;
        let done = below.secrets.len() + below.refused.len();
        if done.is_multiple_of(1000) {
            print_stderr(&format!("{path}: {done} of {total} secrets"));
        }
    }
    if !found && below.refused.is_empty() {
        return Err(Failure::local(format!("there is no secret at or below {path}")));
    }
    Ok(below)
}

/// Returns whether there is a secret.
fn add(
    below: &mut Below,
    place: &Location,
    secret: Result<Option<SecretValues>, CallError>,
) -> Result<bool, Failure> {
    match secret {
        Ok(secret) => {
            let found = secret.is_some();
            below.secrets.extend(secret);
            Ok(found)
        }
        Err(error) if error.status() == Some(403) => {
            below.refused.push(place.shown());
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// `None` if there is nothing, or only a deleted version.
async fn read(session: &Session, place: &Location) -> Result<Option<SecretValues>, CallError> {
    let request = Request::get(&place.route("data"));
    let Some(response) = optional(session.client.call(request).await)? else {
        return Ok(None);
    };
    if response.is_wrapped() {
        let errors = vec!["the read needs approval".to_owned()];
        return Err(CallError::Refused(Box::new(ServerRefusal {
            status: 403,
            errors,
            warnings: Vec::new(),
            body: None,
        })));
    }
    let data = response.data().cloned().unwrap_or_default();
    let owner = data
        .get("metadata")
        .and_then(|metadata| metadata["custom_metadata"]["owner"].as_str())
        .filter(|_| place.is_versioned())
        .map(str::to_owned);
    let fields = match place.is_versioned() {
        true => data.get("data").and_then(Json::as_object).cloned(),
        false => Some(data),
    };
    Ok(fields.map(|fields| SecretValues {
        path: place.shown(),
        is_versioned: place.is_versioned(),
        owner,
        fields,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_inside_json_are_included() {
        let fields = serde_json::json!({
            "port": 5432, "on": true, "account": "{\"private_key\": \"inner\"}", "list": ["one", { "a": "two" }],
        });
        let secret = SecretValues {
            path: String::new(),
            is_versioned: true,
            owner: None,
            fields: fields.as_object().unwrap().clone(),
        };
        let values: Vec<String> =
            secret.values().iter().map(|(_, value)| value.to_string()).collect();
        assert_eq!(values, ["5432", "{\"private_key\": \"inner\"}", "inner", "one", "two"]);
    }
}
