//! `holdfast read | write | list | delete PATH`: direct access to any API path.

use crate::failure::Failure;
use crate::input;
use crate::output::{one_line, plain_text};
use crate::session::Session;
use clap::Args;
use holdfast_client::{Request, Response};
use serde_json::{Map, Value as Json};

/// Read data from an API path.
#[derive(Args)]
pub(crate) struct Read {
    /// API path without /v1/.
    path: String,
    /// Query parameters as key=value.
    query: Vec<String>,
    /// Print only this field, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

/// Write data to an API path.
#[derive(Args)]
pub(crate) struct Write {
    /// API path without /v1/.
    path: String,
    /// Fields as key=value, key=@file or key=- (standard input), or JSON as @file.json or -.
    data: Vec<String>,
    /// Allow a write without data.
    #[arg(long, short = 'f')]
    force: bool,
    /// Print only this field of the response, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

/// List the keys below an API path.
#[derive(Args)]
pub(crate) struct List {
    /// API path without /v1/.
    path: String,
    /// List recursively.
    #[arg(long)]
    recursive: bool,
}

/// Delete the data at an API path.
#[derive(Args)]
pub(crate) struct Delete {
    /// API path without /v1/.
    path: String,
    /// Query parameters as key=value.
    query: Vec<String>,
}

impl Read {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let response = session
            .call(with_query(Request::get(&self.path), &self.query)?)
            .await?;
        print_response(session, &response, self.field.as_deref())
    }
}

impl Write {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if self.data.is_empty() && !self.force {
            return Err(Failure::local(
                "no data: pass key=value, @file.json or -, or use --force to write without data",
            ));
        }
        let body = input::object(&self.data)?;
        let response = session
            .call(Request::post(&self.path, Json::Object(body)))
            .await?;
        if is_empty(&response) {
            return session.out.done(&format!("Written: {}", self.path));
        }
        print_response(session, &response, self.field.as_deref())
    }
}

impl List {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let request = if self.recursive {
            Request::scan(&self.path)
        } else {
            Request::list(&self.path)
        };
        let response = session.call(request).await?;
        print_keys(session, &response)
    }
}

impl Delete {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let response = session
            .call(with_query(Request::delete(&self.path), &self.query)?)
            .await?;
        if response.body.is_none() {
            return session
                .out
                .done(&format!("Deleted (if it existed): {}", self.path));
        }
        print_response(session, &response, None)
    }
}

fn with_query(request: Request, pairs: &[String]) -> Result<Request, Failure> {
    let pairs = input::text_pairs(pairs, "a query parameter")?;
    Ok(pairs.iter().fold(request, |request, (name, value)| {
        request.query(name, plain_text(value))
    }))
}

/// Prints the keys of a list response.
pub(crate) fn print_keys(session: &Session, response: &Response) -> Result<(), Failure> {
    if session.out.is_json() {
        return session.out.body(response.body.as_ref());
    }
    let rows: Vec<Vec<String>> = response.keys().into_iter().map(|key| vec![key]).collect();
    session.out.table(&["Keys"], &rows)
}

/// Prints one field without formatting, for scripts.
pub(crate) fn print_field(
    session: &Session,
    data: &Map<String, Json>,
    name: &str,
) -> Result<(), Failure> {
    let missing = || {
        let names: Vec<&str> = data.keys().map(String::as_str).collect();
        let names = one_line(&names.join(", "));
        Failure::local(format!(
            "the response has no field \"{name}\"; it has: {names}"
        ))
    };
    let value = data.get(name).ok_or_else(missing)?;
    if session.out.is_json() {
        session.out.json(value)
    } else {
        session.out.value(&plain_text(value))
    }
}

/// Sends a request and prints the whole response.
pub(super) async fn show(session: &Session, request: Request) -> Result<(), Failure> {
    print_response(session, &session.call(request).await?, None)
}

/// Prints any response: its lease, data and token, or the whole body if it has none of them.
pub(crate) fn print_response(
    session: &Session,
    response: &Response,
    only: Option<&str>,
) -> Result<(), Failure> {
    let body = response.body.as_ref();
    let parts = ["data", "auth", "wrap_info"].map(|part| {
        body.and_then(|body| body.get(part))
            .and_then(Json::as_object)
    });
    if let Some(name) = only {
        let whole = body.and_then(Json::as_object);
        let found = parts
            .into_iter()
            .chain([whole])
            .flatten()
            .find(|object| object.contains_key(name));
        let first = parts.into_iter().flatten().find(|part| !part.is_empty());
        return print_field(session, found.or(first).unwrap_or(&Map::new()), name);
    }
    if let Some(text) = &response.text {
        return session.out.document(text.trim_end());
    }
    if session.out.is_json() {
        return session.out.body(body);
    }
    let mut fields = body.map(lease_fields).unwrap_or_default();
    fields.extend(parts.into_iter().flatten().flat_map(Map::clone));
    if fields.is_empty() && parts == [None, None, None] {
        fields = body.and_then(Json::as_object).cloned().unwrap_or_default();
    }
    session.out.pairs(&fields)
}

/// Whether a response has no content, apart from warnings, which were already printed.
pub(crate) fn is_empty(response: &Response) -> bool {
    let is_empty = |body: &Json| {
        let mut parts = ["data", "auth", "wrap_info"].iter();
        body.get("request_id").is_some() && parts.all(|part| body[*part].is_null())
    };
    response.text.is_none() && response.body.as_ref().is_none_or(is_empty)
}

/// The lease of a response, under the names that Vault's CLI prints.
fn lease_fields(body: &Json) -> Map<String, Json> {
    let has_lease = body
        .get("lease_id")
        .and_then(Json::as_str)
        .is_some_and(|id| !id.is_empty());
    let labels = [
        ("lease_id", "lease_id"),
        ("lease_duration", "lease_duration"),
        ("renewable", "lease_renewable"),
    ];
    let field = |(name, label): (&str, &str)| Some((label.to_owned(), body.get(name)?.clone()));
    labels
        .into_iter()
        .filter(|_| has_lease)
        .filter_map(field)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lease_fields_are_empty_without_a_lease() {
        let body = json!({ "lease_id": "", "lease_duration": 0, "renewable": false });
        assert!(lease_fields(&body).is_empty());
        let body = json!({ "lease_id": "db/creds/r/x", "lease_duration": 60, "renewable": true });
        let expected =
            json!({ "lease_id": "db/creds/r/x", "lease_duration": 60, "lease_renewable": true });
        assert_eq!(Json::Object(lease_fields(&body)), expected);
    }
}
