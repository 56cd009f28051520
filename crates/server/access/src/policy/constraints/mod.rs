//! Constraints of a rule on a request: parameters, response wrapping and page size.
//!
//! Parameters are compared after decoding, in the form that the handler uses. So a denied value cannot be passed in
//! another notation, such as `1` for `true`.

use super::capability::Capability;
use super::control_group::Control;
use super::key_filter::KeyFilter;
use holdfast_contract::identity_template::{Substitution, Template};
use holdfast_contract::{Field, Fields, Place, Route, scalar_text, value_of};
use serde_json::Value as Json;
use std::time::Duration;

/// The decoded parameters of a request.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    /// The route, which declares the parameters.
    pub route: &'a Route,
    /// Their values.
    pub fields: &'a Fields,
    /// Requested time to live of a wrapped response.
    pub wrap_ttl: Option<Duration>,
}

/// Why a request is denied: what the deciding rules or the request lack.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Missing {
    /// No rule matches the path.
    #[error("no rule matches the path")]
    Rule,
    /// A deciding rule denies everything.
    #[error("the rule denies all access")]
    Denied,
    /// The deciding rules do not grant the capability.
    #[error("the rule does not grant \"{}\"", .0.as_str())]
    Capability(Capability),
    /// The request does not have a required parameter.
    #[error("the request must have the parameter \"{0}\"")]
    Parameter(String),
    /// The request has a parameter, or a value, that the rules do not allow.
    #[error("the parameter \"{0}\" is not allowed, or not with this value")]
    Value(String),
    /// The listing is not limited to a small enough page.
    #[error("a listing must have a \"limit\" of at most {0}")]
    Page(u64),
    /// The response must be wrapped, with another time to live.
    #[error("the response must be wrapped, with a time to live within the rule's limits")]
    Wrapping,
}

/// Parameter names with their values.
pub(crate) type Parameters = Vec<(String, Values)>;

/// Values of a parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Values {
    /// Every value.
    Any,
    /// Any of these. May be empty if the caller has no values for the templates of the rule.
    OneOf(Vec<Json>),
}

/// The constraints of a rule, or the merged constraints of all rules with one pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Constraints {
    pub(crate) allowed: Parameters,
    pub(crate) denied: Parameters,
    pub(crate) required: Vec<String>,
    pub(crate) min_wrap_ttl: Option<Duration>,
    pub(crate) max_wrap_ttl: Option<Duration>,
    /// Largest page of a listing.
    pub(crate) pagination_limit: Option<u64>,
    /// Filters for the keys of a listing. A key must pass all.
    pub(crate) key_filters: Vec<KeyFilter>,
    /// MFA methods, by id or name. The request must contain a code for each.
    pub(crate) mfa_methods: Vec<String>,
    /// The approvals that the request needs.
    pub(crate) control: Control,
    /// Types of events that a subscriber gets, with `*` for any text. Empty for all.
    pub(crate) event_types: Vec<String>,
}

impl Constraints {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the constraints of another rule with the same pattern. Lists of values are joined; of two limits, the
    /// lower one applies. As in Vault, that includes the minimum TTL for wrapping.
    pub(crate) fn merge(&mut self, other: &Self) {
        merge_parameters(&mut self.allowed, &other.allowed);
        merge_parameters(&mut self.denied, &other.denied);
        for name in &other.required {
            if !self.required.contains(name) {
                self.required.push(name.clone());
            }
        }
        self.min_wrap_ttl = lower(self.min_wrap_ttl, other.min_wrap_ttl);
        self.max_wrap_ttl = lower(self.max_wrap_ttl, other.max_wrap_ttl);
        self.pagination_limit = lower(self.pagination_limit, other.pagination_limit);
        self.key_filters.extend(other.key_filters.iter().cloned());
        self.mfa_methods.extend_from_slice(&other.mfa_methods);
        self.control.merge(&other.control);
        self.event_types.extend_from_slice(&other.event_types);
    }

    /// Whether a value contains a template.
    pub(crate) fn has_templates(&self) -> bool {
        let lists = self.allowed.iter().chain(&self.denied);
        lists.into_iter().any(|(_, values)| match values {
            Values::Any => false,
            Values::OneOf(values) => values.iter().any(|value| template(value).is_some()),
        })
    }

    /// Replaces templates in values by the caller's values. If there is no usable value, nothing is allowed and
    /// everything is denied.
    pub(crate) fn resolve(&mut self, caller: &Substitution<'_>) {
        // A value could act as a wildcard.
        let fill = |template: &Template| template.fill(caller, &['*']).collect::<Option<String>>();
        for (_, values) in &mut self.allowed {
            if let Values::OneOf(list) = values {
                let resolved = |value: Json| match template(&value) {
                    Some(template) => fill(&template).map(Json::from),
                    None => Some(value),
                };
                *list = std::mem::take(list).into_iter().filter_map(resolved).collect();
            }
        }
        for (_, values) in &mut self.denied {
            let Values::OneOf(list) = values else {
                continue;
            };
            let templates = list.iter().filter_map(template);
            match templates
                .map(|template| fill(&template).map(Json::from))
                .collect::<Option<Vec<_>>>()
            {
                // The texts with templates stay denied: settings of engines can contain the same templates.
                Some(more) => list.extend(more),
                None => *values = Values::Any,
            }
        }
    }

    /// Checks the parameters of a read or a write.
    pub(crate) fn check_parameters(&self, inputs: &Inputs<'_>) -> Result<(), Missing> {
        if let Some(name) = self.required.iter().find(|name| !has(inputs, name)) {
            return Err(Missing::Parameter(name.clone()));
        }
        let refused = |given: &Parameter<'_>| self.denies(given) || !self.allows(given);
        match given(inputs).find(refused) {
            Some(refused) => Err(Missing::Value(refused.name.to_owned())),
            None => Ok(()),
        }
    }

    /// Checks the requested page of a listing. A missing or zero `limit` requests an unlimited page.
    pub(crate) fn check_page(&self, inputs: &Inputs<'_>) -> Result<(), Missing> {
        let Some(most) = self.pagination_limit else {
            return Ok(());
        };
        let requested = inputs.fields.integer("limit");
        let requested = requested.and_then(|requested| u64::try_from(requested).ok());
        match requested {
            Some(requested) if requested >= 1 && requested <= most => Ok(()),
            _ => Err(Missing::Page(most)),
        }
    }

    /// Checks the time to live of the requested wrapping.
    pub(crate) fn check_wrapping(&self, wrap_ttl: Option<Duration>) -> Result<(), Missing> {
        let long_enough = |least| wrap_ttl.is_some_and(|ttl| ttl >= least);
        let short_enough = |most| wrap_ttl.is_some_and(|ttl| ttl <= most);
        if self.min_wrap_ttl.is_none_or(long_enough) && self.max_wrap_ttl.is_none_or(short_enough) {
            Ok(())
        } else {
            Err(Missing::Wrapping)
        }
    }

    fn denies(&self, given: &Parameter<'_>) -> bool {
        self.denied.iter().any(|(denied, values)| {
            denied == "*"
                // Ignores case, so that the payload key `Admin` does not bypass a denied `admin`.
                || (given.has_name(denied) || given.resembles(denied))
                    && match values {
                        Values::Any => true,
                        Values::OneOf(values) => {
                            given.parts().iter().any(|part| given.is_one_of(values, part))
                        }
                    }
        })
    }

    fn allows(&self, given: &Parameter<'_>) -> bool {
        if self.allowed.is_empty() {
            return true;
        }
        let allows_others = self.allowed.iter().any(|(allowed, _)| allowed == "*");
        // The payload key `Role` must not pass as one of the others if `role` is constrained.
        let is_about = |name: &str| given.has_name(name) || allows_others && given.resembles(name);
        let (mut listed, mut is_named) = (Vec::new(), false);
        for (_, values) in self.allowed.iter().filter(|(name, _)| is_about(name)) {
            match values {
                Values::Any => return true,
                Values::OneOf(values) => listed.extend_from_slice(values),
            }
            is_named = true;
        }
        if !is_named {
            return allows_others;
        }
        // Every part must be allowed: a wildcard must not accept a whole list because of its first entry.
        listed.contains(&given.value)
            || given.parts().iter().skip(1).all(|part| given.is_one_of(&listed, part))
    }
}

/// The template in a value. Only identity templates count, because settings of engines have templates of their own.
fn template(value: &Json) -> Option<Template> {
    let text = value.as_str().filter(|text| text.contains("{{identity."))?;
    Template::parse(text).ok().flatten()
}

fn lower<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

fn merge_parameters(into: &mut Parameters, from: &Parameters) {
    for (name, values) in from {
        match into.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => match (&mut *known, values) {
                (Values::OneOf(known), Values::OneOf(more)) => known.extend(more.iter().cloned()),
                _ => *known = Values::Any,
            },
            None => into.push((name.clone(), values.clone())),
        }
    }
}

/// A parameter of a request.
struct Parameter<'a> {
    name: &'a str,
    /// The declared field; `None` for payload keys.
    field: Option<&'static Field>,
    value: Json,
    /// See [`Fields::notation`].
    notation: Option<&'a Json>,
}

impl Parameter<'_> {
    /// Names of declared fields match without regard to case, and also match their older names. Payload keys are
    /// case-sensitive.
    fn has_name(&self, name: &str) -> bool {
        match self.field {
            Some(field) => field.is_called(name),
            None => self.name == name,
        }
    }

    fn resembles(&self, name: &str) -> bool {
        self.name.to_lowercase() == name.to_lowercase()
    }

    /// The value itself, followed by its parts: list elements and comma-separated strings. The only part of any other
    /// value is the value itself.
    fn parts(&self) -> Vec<Json> {
        let apart = match &self.value {
            Json::Array(items) => items.iter().flat_map(comma_parts).collect(),
            other => comma_parts(other),
        };
        std::iter::once(self.value.clone()).chain(apart).collect()
    }

    /// Whether a part equals one of a policy's values, which are decoded like the field's input.
    fn is_one_of(&self, values: &[Json], part: &Json) -> bool {
        let read = |value: &Json| {
            let decoded = self.field.and_then(|field| value_of(field.kind, value.clone()));
            decoded.map_or_else(|| value.clone(), |decoded| decoded.to_json())
        };
        values.iter().any(|value| {
            let is_glob = value.as_str().is_some_and(|text| text.contains('*'));
            if let Some(notation) = self.notation.filter(|_| is_glob) {
                return value_matches(value, notation);
            }
            value_matches(value, part)
                || match read(value) {
                    // For a list field, a single value is decoded to a list with one element.
                    Json::Array(items) if !part.is_array() => {
                        items.len() == 1 && value_matches(&items[0], part)
                    }
                    value => value_matches(&value, part),
                }
        })
    }
}

/// All parameters except path parameters, which the rule's pattern covers.
fn given<'a>(inputs: &Inputs<'a>) -> impl Iterator<Item = Parameter<'a>> {
    let Inputs { route, fields, .. } = *inputs;
    let declared = fields.iter().filter_map(|(name, value)| {
        let is_it = |field: &&Field| field.name == name;
        let field = route.fields.iter().find(is_it)?;
        (field.place != Place::Path).then(|| Parameter {
            name,
            field: Some(field),
            value: value.to_json(),
            notation: fields.notation(name),
        })
    });
    let payload = fields.payload().iter().map(|(name, value)| Parameter {
        name,
        field: None,
        value: value.clone(),
        notation: None,
    });
    declared.chain(payload)
}

/// Whether a request has a parameter. `meta.reason` stands for a text that is not empty in the object `meta`.
fn has(inputs: &Inputs<'_>, name: &str) -> bool {
    let has_member = |parameter: &Parameter<'_>| {
        let (object, member) = name.split_once('.')?;
        let text = parameter.value.get(member)?.as_str()?;
        Some(parameter.has_name(object) && !text.trim().is_empty())
    };
    // The handler ignores `Version`, so that does not meet a requirement of the field `version`.
    let is_input = |field: &Field| field.place == Place::Input && field.is_called(name);
    let is_declared = inputs.route.fields.iter().any(is_input);
    given(inputs)
        .filter(|given| given.field.is_some() || !is_declared)
        .any(|given| given.has_name(name) || has_member(&given) == Some(true))
}

fn comma_parts(value: &Json) -> Vec<Json> {
    match value {
        Json::String(text) if text.contains(',') => {
            text.split(',').map(|part| Json::from(part.trim())).collect()
        }
        other => vec![other.clone()],
    }
}

/// Whether a request's value equals a policy's value. Scalars are compared as strings. A string in a policy may begin
/// or end with the wildcard `*`.
fn value_matches(meant: &Json, given: &Json) -> bool {
    let (Some(meant_text), Some(given_text)) = (scalar_text(meant), scalar_text(given)) else {
        return meant == given;
    };
    if let (Some(meant), Some(given)) = (boolean(&meant_text), boolean(&given_text)) {
        return meant == given;
    }
    if !meant.is_string() || !meant_text.contains('*') {
        return meant_text == given_text;
    }
    match (meant_text.strip_prefix('*'), meant_text.strip_suffix('*')) {
        (Some(""), _) => true,
        (Some(tail), Some(_)) => given_text.contains(tail.trim_end_matches('*')),
        (Some(tail), None) => given_text.ends_with(tail),
        (None, Some(head)) => given_text.starts_with(head),
        (None, None) => meant_text == given_text,
    }
}

/// Parses a boolean like the field decoder, but does not accept `0` and `1`, which may be numbers.
fn boolean(text: &str) -> Option<bool> {
    match text {
        "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
