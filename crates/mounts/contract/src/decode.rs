//! Decodes request inputs into the typed fields that a route declares.
//!
//! Errors name the field and the expected type, never the value.

use crate::call::Fields;
use crate::field::{Field, FieldKind, Place, Sensitivity, Support, Value};
use crate::refusal::Refusal;
use crate::route::{Body, Route};
use holdfast_types::{CanonPath, parse_duration};
use serde_json::{Map, Value as Json};

/// The name under which a request's query contains the `Authorization` header. Only fields with
/// [`Place::Authorization`] read it.
pub const AUTHORIZATION: &str = ":authorization";

/// Maximum number of unknown fields that the warning of a response names. Further ones are only
/// counted.
const UNKNOWN_NAMES_MAX: usize = 128;

/// Decodes path parameters, query and body. Also returns warnings: members of the body that the route does not declare
/// are the payload if the route accepts one, and otherwise cause a warning.
///
/// # Errors
/// [`Refusal::Invalid`] when a required field is missing, a field has the wrong type, or a refused field is set.
pub fn decode(
    route: &'static Route,
    params: &[(&'static str, String)],
    query: &[(String, String)],
    mut body: Map<String, Json>,
) -> Result<(Fields, Vec<String>), Refusal> {
    let written = under_each_name(route, &body);
    let (mut values, mut notations, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    for field in route.fields {
        // Some clients repeat path parameters in the body.
        if field.place == Place::Path && route.body == Body::Declared {
            body.shift_remove(field.name);
        }
        let raw = match field.place {
            Place::Path => params
                .iter()
                .find(|(name, _)| *name == field.name)
                .map(|(_, text)| Json::from(text.as_str())),
            Place::Input => from_input(&mut body, query, field),
            Place::Query => from_query(query, field.name),
            Place::Authorization => from_query(query, AUTHORIZATION),
        };
        match raw {
            Some(raw) if !raw.is_null() && !is_unset(field, &raw) => {
                if matches!(field.support, Support::Refused { .. }) {
                    refuse_unless_default(field, raw)?;
                } else {
                    if field.kind == FieldKind::Duration {
                        notations.push((field.name, raw.clone()));
                    }
                    warnings.extend(single_pair_warning(field, &raw));
                    values.push((field.name, typed(field, raw)?));
                }
            }
            _ if field.required => return Err(Refusal::field(field.name, "is required")),
            _ => {}
        }
    }
    if route.body == Body::Declared {
        // Clients repeat path parameters in the body.
        body.retain(|name, value| {
            let mut params = params.iter();
            !params.any(|(known, text)| name == known && value.as_str() == Some(text))
        });
        warnings.extend(ignored_warning(&body));
    }
    let mut fields = Fields::new(values, body);
    fields.written = written;
    fields.notations = notations;
    Ok((fields, warnings))
}

impl Fields {
    /// Adds the query parameters of a read that its route does not declare to [`Self::payload`], so
    /// that policies see them. The pipeline uses some of them, such as `read_snapshot_id`.
    pub fn add_undeclared_query(&mut self, route: &Route, query: &[(String, String)]) {
        for (name, _) in query {
            let reads_it = |field: &Field| match field.place {
                Place::Input => field.name == name || field.older.contains(&name.as_str()),
                Place::Query => field.name == name,
                Place::Path | Place::Authorization => false,
            };
            if name != AUTHORIZATION
                && !route.fields.iter().any(reads_it)
                && let Some(value) = from_query(query, name)
            {
                self.undeclared.insert(name.clone(), value);
            }
        }
    }
}

/// The warning about members of a body that are not used; `None` if there are none.
#[must_use]
pub fn ignored_warning(members: &Map<String, Json>) -> Option<String> {
    if members.is_empty() {
        return None;
    }
    let shorten = |name: &String| name.chars().take(64).collect();
    let mut names: Vec<String> = members.keys().take(UNKNOWN_NAMES_MAX).map(shorten).collect();
    if members.len() > names.len() {
        names.push(format!("and {} more", members.len() - names.len()));
    }
    Some(format!("Endpoint ignored these unrecognized parameters: [{}]", names.join(" ")))
}

/// The warning about a map such as `a=1,b=2`, whose author may have meant two pairs.
fn single_pair_warning(field: &Field, raw: &Json) -> Option<String> {
    let text = raw.as_str().filter(|_| field.kind == FieldKind::TextMap)?;
    let is_ambiguous = text.contains(',')
        && !text.trim_start().starts_with('{')
        && text.split(',').all(|part| part.matches('=').count() == 1);
    let advice =
        "is one pair whose value has commas; for several pairs, repeat the field or send an object";
    is_ambiguous.then(|| format!("{} {advice}", field.name))
}

/// See [`Fields::written`]. Clients that send several names of a field leave the unused ones empty.
fn under_each_name(route: &Route, body: &Map<String, Json>) -> Vec<(&'static str, Json)> {
    let mut written = Vec::new();
    for field in route.fields {
        let given = |name: &&'static str| Some((*name, body.get(*name)?.clone()));
        if !field.older.is_empty() && field.sensitivity == Sensitivity::Public {
            let names = std::iter::once(&field.name).chain(field.older);
            written.extend(names.filter_map(given).filter(|(_, raw)| is_filled(raw)));
        } else if is_list(field) {
            written.extend(given(&field.name));
        }
    }
    written
}

fn is_filled(raw: &Json) -> bool {
    !raw.is_null() && raw != ""
}

const fn is_list(field: &Field) -> bool {
    matches!(field.kind, FieldKind::TextList | FieldKind::NameList)
}

/// The value of a field in the body or the query, under any of its names.
fn from_input(
    body: &mut Map<String, Json>,
    query: &[(String, String)],
    field: &Field,
) -> Option<Json> {
    let names = std::iter::once(&field.name).chain(field.older);
    let mut given: Vec<Json> = names
        .filter_map(|name| body.shift_remove(*name).or_else(|| from_query(query, name)))
        .collect();
    let filled = given.iter().position(is_filled);
    if let Some(at) = filled.or_else(|| given.iter().position(|raw| !raw.is_null())) {
        return Some(given.swap_remove(at));
    }
    // Go encodes an empty list as null, and its clients send that to clear the list.
    let is_cleared = !given.is_empty() && is_list(field) && !field.required;
    is_cleared.then(|| Json::Array(Vec::new()))
}

/// The value of a query parameter; a list if the parameter is repeated.
fn from_query(query: &[(String, String)], name: &str) -> Option<Json> {
    let mut found: Vec<&str> =
        query.iter().filter(|(known, _)| known == name).map(|(_, value)| value.as_str()).collect();
    match found.len() {
        0 => None,
        1 => found.pop().map(Json::from),
        _ => Some(Json::from(found)),
    }
}

/// Whether a duration or boolean is an empty string. Vault's Go client and hvac send it for fields that are not set.
fn is_unset(field: &Field, raw: &Json) -> bool {
    matches!(field.kind, FieldKind::Duration | FieldKind::Boolean) && raw.as_str() == Some("")
}

fn refuse_unless_default(field: &Field, raw: Json) -> Result<(), Refusal> {
    let is_empty = raw.as_str() == Some("") || raw.as_array().is_some_and(Vec::is_empty);
    if is_empty || is_default(field, &typed(field, raw)?) {
        return Ok(());
    }
    let why = format!(
        "is not supported; leave it out. Holdfast lacks this field of Vault. {} (compatibility.ignore_unsupported_fields in the node \
         configuration ignores the field instead)",
        field.help
    );
    Err(Refusal::field(field.name, &why))
}

/// Removes the fields that [`decode`] would refuse, and returns a warning for each.
pub fn ignore_refused(
    route: &Route,
    query: &mut Vec<(String, String)>,
    body: &mut Map<String, Json>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for field in route.fields {
        if !matches!(field.support, Support::Refused { .. }) {
            continue;
        }
        let raw = match field.place {
            Place::Query => from_query(query, field.name),
            _ => from_input(body, query, field),
        };
        query.retain(|(name, _)| !field.is_called(name));
        if raw.is_some_and(|raw| refuse_unless_default(field, raw).is_err()) {
            let (name, why) = (field.name, field.help);
            warnings.push(format!("{name} is not supported and was ignored. {why}"));
        }
    }
    warnings
}

/// Whether an inert or refused field has Vault's default, in any notation.
pub(crate) fn is_default(field: &Field, value: &Value) -> bool {
    let default = field.default().and_then(|raw| value_of(field.kind, raw));
    default.is_some_and(|default| default.to_json() == value.to_json())
}

fn typed(field: &Field, raw: Json) -> Result<Value, Refusal> {
    let is_zero = field.zero.is_some_and(|word| raw == word);
    let raw = if is_zero { Json::from(0) } else { raw };
    let is_negative = field.kind == FieldKind::Duration
        && scalar_text(&raw).is_some_and(|text| text.starts_with('-'));
    let detail = if is_negative { " (cannot provide negative value)" } else { "" };
    let wrong =
        || Refusal::field(field.name, &format!("must be {}{detail}", field.kind.describe()));
    value_of(field.kind, raw).ok_or_else(wrong)
}

/// Converts JSON to a field's type; `None` if that is not possible.
#[must_use]
pub fn value_of(kind: FieldKind, raw: Json) -> Option<Value> {
    match kind {
        FieldKind::Text => scalar_text(&raw).map(Value::Text),
        FieldKind::Name => scalar_text(&raw).map(|text| Value::Text(normal_name(&text))),
        FieldKind::Integer => integer(&raw).map(Value::Integer),
        FieldKind::Boolean => boolean(&raw).map(Value::Boolean),
        FieldKind::Duration => {
            scalar_text(&raw).and_then(|text| parse_duration(&text).ok()).map(Value::Duration)
        }
        FieldKind::TextList => {
            let texts = text_list(&raw)?;
            let texts = texts.iter().map(|text| text.trim().to_owned()).collect();
            Some(Value::TextList(texts))
        }
        FieldKind::IntegerList => integer_list(&raw).map(Value::IntegerList),
        FieldKind::TextMap => text_map(raw).map(Value::TextMap),
        FieldKind::Object => object(raw).map(|members| Value::Json(members.into())),
        FieldKind::StatementList => whole_texts(raw).map(Value::TextList),
        FieldKind::NameList => {
            let names = text_list(&raw)?;
            let names = names.iter().map(|name| normal_name(name)).collect();
            Some(Value::TextList(names))
        }
        FieldKind::Any => Some(Value::Json(raw)),
    }
}

/// Normalises a [`FieldKind::Name`].
#[must_use]
pub fn normal_name(text: &str) -> String {
    CanonPath::normalise(&text.trim().to_lowercase()).into_owned()
}

/// A string, number or boolean as text.
#[must_use]
pub fn scalar_text(raw: &Json) -> Option<String> {
    match raw {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(number.to_string()),
        Json::Bool(flag) => Some(flag.to_string()),
        _ => None,
    }
}

fn integer(raw: &Json) -> Option<i64> {
    match raw {
        Json::Number(number) => number.as_i64(),
        Json::String(text) if text.is_empty() => Some(0),
        Json::String(text) => text.trim().parse().ok(),
        Json::Bool(flag) => Some(i64::from(*flag)),
        _ => None,
    }
}

fn boolean(raw: &Json) -> Option<bool> {
    match raw {
        Json::Bool(flag) => Some(*flag),
        Json::Number(number) => match number.as_i64() {
            Some(0) => Some(false),
            Some(1) => Some(true),
            _ => None,
        },
        Json::String(text) => match text.as_str() {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
            _ => None,
        },
        _ => None,
    }
}

fn split_commas(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

fn text_list(raw: &Json) -> Option<Vec<String>> {
    match raw {
        Json::Array(items) => items.iter().map(scalar_text).collect(),
        Json::String(joined) => Some(split_commas(joined).map(str::to_owned).collect()),
        Json::Object(members) => members.is_empty().then(Vec::new),
        other => scalar_text(other).map(|one| vec![one]),
    }
}

/// Like [`text_list`], but a string is one entry, whatever it contains.
fn whole_texts(raw: Json) -> Option<Vec<String>> {
    match raw {
        Json::String(text) if text.is_empty() => Some(Vec::new()),
        Json::String(text) => Some(vec![text]),
        other => text_list(&other),
    }
}

fn integer_list(raw: &Json) -> Option<Vec<i64>> {
    match raw {
        Json::Array(items) => items.iter().map(integer).collect(),
        Json::String(joined) => split_commas(joined).map(|part| part.parse().ok()).collect(),
        other => integer(other).map(|one| vec![one]),
    }
}

/// An object, or a list of objects to merge: that is how HCL blocks arrive as JSON.
fn object(raw: Json) -> Option<Map<String, Json>> {
    match raw {
        Json::Object(members) => Some(members),
        Json::Array(parts) => parts.into_iter().try_fold(Map::new(), |mut all, part| {
            let Json::Object(members) = part else {
                return None;
            };
            all.extend(members);
            Some(all)
        }),
        _ => None,
    }
}

fn text_map(raw: Json) -> Option<Vec<(String, String)>> {
    let raw = match &raw {
        Json::String(text) if text.trim_start().starts_with('{') => {
            serde_json::from_str(text).ok()?
        }
        _ => raw,
    };
    if !raw.is_object() && !raw[0].is_object() {
        // Command lines send `key=value`.
        let pair = |text: &String| {
            let (key, value) = text.split_once('=')?;
            Some((key.to_owned(), value.to_owned()))
        };
        return whole_texts(raw)?.iter().map(pair).collect();
    }
    let pair = |(key, value): (String, Json)| match value {
        Json::Null => Some((key, String::new())),
        value => Some((key, scalar_text(&value)?)),
    };
    object(raw)?.into_iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    static ROUTE: Route = Route {
        fields: &[
            Field::new("name", FieldKind::Text, "").in_path(),
            Field::new("ttl", FieldKind::Duration, ""),
            Field::new("versions", FieldKind::IntegerList, ""),
            Field::new("policies", FieldKind::TextList, "").required(),
            Field::new("meta", FieldKind::TextMap, ""),
            Field::new("renewable", FieldKind::Boolean, ""),
        ],
        ..Route::new("x/{name}", "", &[], &[])
    };

    fn run(body: Json) -> Result<(Fields, Vec<String>), Refusal> {
        let Json::Object(body) = body else { panic!("an object") };
        decode(&ROUTE, &[("name", "n".to_owned())], &[("ttl".to_owned(), "5m".to_owned())], body)
    }

    #[test]
    fn values_of_other_types_are_converted() {
        let (fields, warnings) = run(json!({
            "policies": "a, b", "versions": ["1", 2], "meta": {"k": 1}, "renewable": "false", "odd": 1, "name": "x"
        }))
        .map_err(|refusal| refusal.to_string())
        .unwrap();
        assert_eq!(fields.text("name"), Some("n"));
        assert_eq!(fields.duration("ttl").unwrap().as_secs(), 300);
        assert_eq!(fields.texts("policies").unwrap(), ["a", "b"]);
        assert_eq!(fields.integers("versions").unwrap(), [1, 2]);
        assert_eq!(fields.text_map("meta").unwrap(), [("k".to_owned(), "1".to_owned())]);
        assert_eq!(fields.boolean("renewable"), Some(false));
        assert_eq!(warnings, ["Endpoint ignored these unrecognized parameters: [odd]"]);
    }

    #[test]
    fn loose_notations_have_the_values_that_vault_gives_them() {
        for (kind, raw, expected) in [
            (FieldKind::Integer, json!(""), json!(0)),
            (FieldKind::Integer, json!(true), json!(1)),
            (FieldKind::TextList, json!([" a "]), json!(["a"])),
            (FieldKind::TextList, json!({}), json!([])),
            (FieldKind::TextMap, json!({"a": null}), json!({"a": ""})),
            (FieldKind::TextMap, json!([{"a": 1}, {"b": "c"}]), json!({"a": "1", "b": "c"})),
            (FieldKind::Object, json!([]), json!({})),
            (FieldKind::Object, json!([{"a": 1}]), json!({"a": 1})),
        ] {
            let value = value_of(kind, raw.clone()).map(|value| value.to_json());
            assert_eq!(value, Some(expected), "{raw}");
        }
        assert!(value_of(FieldKind::Object, json!(["a"])).is_none());
    }

    #[test]
    fn null_is_an_empty_list() {
        static LISTS: Route = Route::new(
            "",
            "",
            &[Field::new("new", FieldKind::TextList, "").formerly(&["old"]).public()],
            &[],
        );
        for (body, length, is_older) in [
            (json!({}), None, false),
            (json!({"new": null}), Some(0), false),
            (json!({"new": null, "old": "a,b"}), Some(2), true),
            (json!({"new": "a", "old": "a,b"}), Some(1), true),
        ] {
            let members = body.as_object().unwrap().clone();
            let (fields, _) = decode(&LISTS, &[], &[], members).ok().unwrap();
            assert_eq!(fields.texts("new").map(<[String]>::len), length, "{body}");
            assert_eq!(fields.written("old").is_some(), is_older, "{body}");
        }
    }

    #[test]
    fn older_names_are_decoded_as_the_current_one() {
        static RENAMED: Route =
            Route::new("", "", &[Field::new("type", FieldKind::Text, "").formerly(&["kind"])], &[]);
        for (body, expected) in [
            (json!({ "kind": "a" }), "a"),
            (json!({ "type": "b", "kind": "a" }), "b"),
            (json!({ "type": "", "kind": "a" }), "a"),
            (json!({ "type": null, "kind": "" }), ""),
        ] {
            let Json::Object(body) = body else { panic!("an object") };
            let decoded = decode(&RENAMED, &[], &[], body);
            let (fields, warnings) = decoded.unwrap_or_else(|why| panic!("{why}"));
            assert_eq!(fields.text("type"), Some(expected));
            assert!(fields.text("kind").is_none() && warnings.is_empty());
        }
    }

    #[test]
    fn names_are_compared_in_one_form() {
        assert_eq!(normal_name(" Cafe\u{301} "), "caf\u{e9}");
    }

    #[test]
    fn empty_duration_or_boolean_counts_as_missing() {
        let (fields, warnings) = run(json!({ "policies": [], "ttl": "", "renewable": "" }))
            .map_err(|refusal| refusal.to_string())
            .unwrap();
        assert!(!fields.has("ttl") && !fields.has("renewable") && warnings.is_empty());
    }

    #[test]
    fn map_can_be_given_as_pairs() {
        for (raw, expected) in [
            (json!(["a=1,2", "b=x=y"]), json!({"a": "1,2", "b": "x=y"})),
            (json!("dn=cn=ann,ou=ops"), json!({"dn": "cn=ann,ou=ops"})),
            (json!("ssh=web,deploy"), json!({"ssh": "web,deploy"})),
            (json!(""), json!({})),
        ] {
            let map = value_of(FieldKind::TextMap, raw).unwrap();
            assert_eq!(map.to_json(), expected);
        }
        for (pair, count) in [("a=1,b=2", 1), ("a=1,2", 0), ("a=1", 0)] {
            let (_, warnings) = run(json!({ "policies": [], "meta": pair })).ok().unwrap();
            assert_eq!(warnings.len(), count, "{pair}");
        }
        for (raw, is_map) in [("a", false), ("{\"a\": \"\"}", true), ("{a", false)] {
            assert_eq!(value_of(FieldKind::TextMap, json!(raw)).is_some(), is_map);
        }
    }

    #[test]
    fn statements_are_not_split_at_commas() {
        for raw in [json!("GRANT a, b"), json!(["GRANT a, b"])] {
            let Some(Value::TextList(list)) = value_of(FieldKind::StatementList, raw) else {
                panic!("a list")
            };
            assert_eq!(list, ["GRANT a, b"]);
        }
    }

    #[test]
    fn errors_name_the_field_but_no_value() {
        for (body, field) in [
            (json!({}), "policies"),
            (json!({"policies": {"canary": 1}}), "policies"),
            (json!({"policies": [], "versions": "canary"}), "versions"),
            (json!({"policies": [], "meta": {"k": ["canary"]}}), "meta"),
            (json!({"policies": [], "renewable": "canary"}), "renewable"),
            (json!({"policies": [], "ttl": "canary"}), "ttl"),
        ] {
            let Err(refusal) = run(body) else { panic!("{field} was accepted") };
            let text = refusal.to_string();
            assert!(text.contains(field) && !text.contains("canary"), "{text}");
        }
    }
}
