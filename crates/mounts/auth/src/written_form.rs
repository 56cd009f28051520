//! The form in which fields were written, where Vault reads it back and the stored settings lose it:
//! the order and case of policies, deprecated names, and empty lists as opposed to absent ones.
//!
//! Only responses use it. Every decision uses the normalized settings.

use holdfast_contract::{
    Context, FieldKind, Fields, FormatGate, Object, Refusal, TokenSettings, Value, value_of,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The token fields with their deprecated names. Responses use the first of these.
const DEPRECATED: [(&str, &[&str]); 6] = [
    ("token_policies", &["policies"]),
    ("token_ttl", &["ttl", "lease"]),
    ("token_max_ttl", &["max_ttl"]),
    ("token_period", &["period"]),
    ("token_num_uses", &["num_uses"]),
    ("token_bound_cidrs", &["bound_cidrs"]),
];

/// Members that replace or join those of a response: names, and values as JSON.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Written(BTreeMap<String, String>);

impl Written {
    /// `None` leaves the member of the response as the settings give it.
    pub(crate) fn set(&mut self, name: &str, value: Option<Json>) {
        match value {
            Some(value) => self.0.insert(name.to_owned(), value.to_string()),
            None => self.0.remove(name),
        };
    }

    /// Forgets a field with its deprecated name.
    pub(crate) fn reset(&mut self, name: &str) {
        self.set(name, None);
        if let Some(old) = deprecated_name(name) {
            self.set(old, None);
        }
    }

    /// Records which of these fields the request sets to an empty value.
    pub(crate) fn keep_empty(&mut self, fields: &Fields, names: &[&str]) {
        for name in names {
            if let Some(value) = fields.get(name) {
                self.set(name, Some(value.to_json()).filter(is_empty));
            }
        }
    }

    /// Records the token fields of a request, which `settings` already contain. Call it last, or
    /// call [`Self::fit_format`].
    pub(crate) fn update(
        &mut self,
        ctx: &Context<'_>,
        fields: &Fields,
        settings: &TokenSettings,
    ) -> Result<(), Refusal> {
        if fields.has("token_policies") {
            let written = policies(fields).filter(|written| *written != settings.policies);
            self.set("token_policies", written.map(Json::from));
        }
        let mut shown = Object::new();
        settings.show(&mut shown);
        self.show(&mut shown, &[]);
        for (name, older) in DEPRECATED {
            if fields.has(name) {
                let is_used = older.iter().any(|old| fields.written(old).is_some());
                let value = shown.remove(name).filter(|value| is_used && !is_empty(value));
                self.set(older[0], value);
            }
        }
        self.fit_format(ctx)
    }

    /// Forgets everything during an upgrade, so that the write still succeeds.
    pub(crate) fn fit_format(&mut self, ctx: &Context<'_>) -> Result<(), Refusal> {
        if !self.0.is_empty() && !ctx.txn.supports(FormatGate::WRITTEN_FORMS)? {
            self.0.clear();
        }
        Ok(())
    }

    /// Completes a response. The members in `nullable` are null until they are written.
    pub(crate) fn show(&self, data: &mut Object, nullable: &[&str]) {
        for name in nullable {
            if let Some(value) = data.get_mut(*name).filter(|value| is_empty(value)) {
                *value = Json::Null;
            }
        }
        for (name, json) in &self.0 {
            data.insert(name.clone(), serde_json::from_str(json).unwrap_or_default());
        }
    }
}

/// The name under which responses repeat a token field if the client used it.
pub(crate) fn deprecated_name(name: &str) -> Option<&'static str> {
    DEPRECATED.iter().find(|(current, _)| *current == name).map(|(_, older)| older[0])
}

fn policies(fields: &Fields) -> Option<Vec<String>> {
    let raw = fields.written("token_policies")?.clone();
    let Value::TextList(names) = value_of(FieldKind::TextList, raw)? else {
        return None;
    };
    Some(names.iter().map(|name| name.trim().to_owned()).collect())
}

fn is_empty(value: &Json) -> bool {
    match value {
        Json::Array(items) => items.is_empty(),
        Json::Object(members) => members.is_empty(),
        other => *other == "" || *other == 0,
    }
}
