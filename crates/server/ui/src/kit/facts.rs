//! Labelled values, such as the fields of a response.

use crate::text::{When, elements, plain, span};
use askama::Template;
use serde_json::Value as Json;

/// A field of a response is masked if a word of its name is one of these.
const SECRET_WORDS: [&str; 17] = [
    "backup",
    "barcode",
    "bundle",
    "code",
    "credentials",
    "jwt",
    "key",
    "keys",
    "otp",
    "password",
    "pem",
    "plaintext",
    "random",
    "secret",
    "share",
    "token",
    "url",
];

/// Whether a field's name suggests a secret. Responses do not declare which of their fields are.
pub(crate) fn is_secret_name(name: &str) -> bool {
    let is_public = name.starts_with("public_")
        || name.ends_with("_type")
        || name.ends_with("policies")
        || name == "authority_key_id";
    !is_public && name.split('_').any(|word| SECRET_WORDS.contains(&word))
}

enum Shown {
    Text(String),
    Link(String, String),
    Time(When),
    Copy(String),
    Secret(String),
}

/// Labelled values in a card. Has no `Debug`, because they can be secret.
#[derive(Template)]
#[template(path = "kit/facts.html")]
pub(crate) struct Facts {
    title: String,
    facts: Vec<(String, Shown)>,
    warnings: Vec<String>,
}

impl Facts {
    /// The title can be empty.
    pub(crate) fn new(title: &str) -> Self {
        Self { title: title.to_owned(), facts: Vec::new(), warnings: Vec::new() }
    }

    /// The whole body of a response: data, login, lease and warnings. It contains secrets, so it is only for the answer to a
    /// POST.
    pub(crate) fn response(title: &str, body: &Json) -> Self {
        let mut facts = Self::new(title);
        // A few routes answer without the envelope.
        let is_bare = body.get("request_id").is_none() && body.get("data").is_none();
        let data = if is_bare { body } else { &body["data"] };
        for part in [data, &body["auth"]] {
            for (name, value) in part.as_object().into_iter().flatten() {
                let is_nested = value.is_object() || value[0].is_object();
                facts = match value {
                    Json::Bool(_) | Json::Number(_) => facts.text(name, &plain(value)),
                    _ if is_nested || is_secret_name(name) => facts.secret(name, &plain(value)),
                    _ => facts.copy(name, &plain(value)),
                };
            }
        }
        if let Some(lease) = body["lease_id"].as_str().filter(|id| !id.is_empty()) {
            let seconds = body["lease_duration"].as_u64().unwrap_or_default();
            facts = facts.copy("lease_id", lease).text("lease_duration", &span(seconds));
        }
        let warnings = elements(&body["warnings"]).iter();
        facts.warnings = warnings.map(plain).collect();
        facts
    }

    fn push(mut self, is_empty: bool, label: &str, shown: Shown) -> Self {
        if !is_empty {
            self.facts.push((label.to_owned(), shown));
        }
        self
    }

    /// Like all others, adds nothing if the value is empty.
    pub(crate) fn text(self, label: &str, text: &str) -> Self {
        self.push(text.is_empty(), label, Shown::Text(text.to_owned()))
    }

    pub(crate) fn link(self, label: &str, text: &str, url: &str) -> Self {
        let link = Shown::Link(text.to_owned(), url.to_owned());
        self.push(text.is_empty(), label, link)
    }

    pub(crate) fn when(self, label: &str, time: Option<When>) -> Self {
        match time {
            Some(time) => self.push(false, label, Shown::Time(time)),
            None => self,
        }
    }

    /// A value in a fixed font, with a button that copies it.
    pub(crate) fn copy(self, label: &str, text: &str) -> Self {
        self.push(text.is_empty(), label, Shown::Copy(text.to_owned()))
    }

    /// The same, masked until the user reveals it. The value is in the page, so this is only for the answer to a POST.
    pub(crate) fn secret(self, label: &str, text: &str) -> Self {
        self.push(text.is_empty(), label, Shown::Secret(text.to_owned()))
    }
}
