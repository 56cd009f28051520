//! Kubernetes Secrets in manifests and in the output of `kubectl`. Errors never contain a value.

use super::Secret;
use super::history::Values;
use super::summary::Summary;
use crate::document::{Member, Value, parse_yaml};
use base64::Engine;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// As Go decodes it for the API server.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// What a file contains.
#[derive(Default)]
pub(super) struct Manifests {
    /// By namespace and name.
    secrets: BTreeMap<String, Secret>,
    /// Kinds and names of the objects that are not Secrets.
    others: Vec<String>,
    /// The secrets that are credentials of the Kubernetes cluster itself, and what each is.
    credentials: Vec<(String, &'static str)>,
}

pub(super) fn parse(text: &str) -> Result<Manifests, String> {
    let mut found = Manifests::default();
    let documents = documents(text)?;
    for (line, document) in &documents {
        let kind = text_of(document, "kind").unwrap_or_default();
        // The API server leaves out the kind of the items of a `SecretList`.
        let of_items = kind.strip_suffix("List").unwrap_or_default();
        match document.get("items") {
            Some(Value::List(items)) => {
                items.iter().try_for_each(|item| found.add(item, of_items, *line))?;
            }
            _ => found.add(document, "", *line)?,
        }
    }
    if found.secrets.is_empty() && (documents.is_empty() || !found.others.is_empty()) {
        return Err("there is no Kubernetes Secret".to_owned());
    }
    Ok(found)
}

/// The documents with their lines; 0 in JSON. Unlike YAML, JSON has nothing between documents.
fn documents(text: &str) -> Result<Vec<(usize, Value)>, String> {
    let stream = serde_json::Deserializer::from_str(text).into_iter::<Json>();
    match stream.collect::<Result<Vec<Json>, _>>() {
        Ok(documents) => Ok(documents.into_iter().map(|json| (0, json.into())).collect()),
        Err(_) => parse_yaml(text),
    }
}

fn text_of<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    let text = object.get(key).filter(|value| !value.is_null())?.text();
    text.filter(|text| !text.is_empty())
}

fn at(line: usize, what: &str) -> String {
    match line {
        0 => what.to_owned(),
        line => format!("line {line}: {what}"),
    }
}

/// What a Secret is, if it gives control of the Kubernetes cluster and is no secret of an application.
fn credential(object: &Value, name: &str) -> Option<&'static str> {
    let has_ca_key = || object.get("data").is_some_and(|data| data.get("ca.key").is_some());
    match text_of(object, "type") {
        Some("kubernetes.io/service-account-token") => Some("the token of a service account"),
        Some("bootstrap.kubernetes.io/token") => Some("a bootstrap token"),
        _ if name.ends_with("-webhook") && has_ca_key() => Some("the CA key of a webhook"),
        _ => None,
    }
}

impl Manifests {
    /// The secrets to import. Names the rest in the summary.
    pub(super) fn select(
        mut self,
        with_credentials: bool,
        summary: &mut Summary,
    ) -> BTreeMap<String, Secret> {
        for other in &self.others {
            summary.leave_out(other, "it is not a Secret".to_owned());
        }
        if !with_credentials {
            for (path, what) in &self.credentials {
                self.secrets.remove(path);
                let why = format!("it is {what}; --cluster-credentials imports it");
                summary.leave_out(path, why);
            }
        }
        self.secrets
    }

    fn add(&mut self, object: &Value, default_kind: &str, line: usize) -> Result<(), String> {
        let kind = text_of(object, "kind").unwrap_or(default_kind);
        let metadata = |key| text_of(object.get("metadata")?, key);
        if kind.is_empty() {
            return Err(at(line, "this is not a Kubernetes object, because it has no kind"));
        }
        if kind != "Secret" {
            let name = metadata("name").unwrap_or("without a name");
            self.others.push(format!("{kind} {name}"));
            return Ok(());
        }
        let name = metadata("name").ok_or_else(|| at(line, "a Secret has no name"))?;
        let path = format!("{}/{name}", metadata("namespace").unwrap_or("default"));
        let wrong = |(line, what): (usize, String)| at(line, &format!("{path}: {what}"));
        let secret = secret(object, line).map_err(wrong)?;
        if self.secrets.insert(path.clone(), secret).is_some() {
            return Err(wrong((line, "this Secret is given twice".to_owned())));
        }
        if let Some(what) = credential(object, name) {
            self.credentials.push((path, what));
        }
        Ok(())
    }
}

/// Values that are not text stay in base64. An error has its line.
fn secret(object: &Value, line: usize) -> Result<Secret, (usize, String)> {
    if object.get("sops").is_some() {
        return Err((line, "it is encrypted: pass the output of `sops decrypt`".to_owned()));
    }
    let members = |key: &str| match object.get(key).filter(|value| !value.is_null()) {
        None => Ok(&[][..]),
        Some(Value::Object(members)) => Ok(members.as_slice()),
        Some(_) => Err((line, format!("{key} must be a mapping"))),
    };
    let wrong = |member: &Member, what: &str| (member.line, format!("{} {what}", member.key));
    let (mut values, mut binary) = (Values::new(), BTreeSet::new());
    for member in members("data")? {
        let bytes = decoded(&member.value).ok_or_else(|| wrong(member, "is not base64"))?;
        let text = String::from_utf8(bytes).unwrap_or_else(|not_text| {
            binary.insert(member.key.clone());
            STANDARD.encode(not_text.as_bytes())
        });
        values.insert(member.key.clone(), text.into());
    }
    // As in Kubernetes, these replace the values in `data`.
    for member in members("stringData")? {
        let text = match &member.value {
            Value::Null => "",
            value => value.text().ok_or_else(|| wrong(member, "is not a string"))?,
        };
        binary.remove(&member.key);
        values.insert(member.key.clone(), text.into());
    }
    let mut secret =
        Secret { base64_keys: binary.into_iter().collect(), ..Secret::from_values(values) };
    if let Value::Object(members) = object {
        let known = ["apiVersion", "data", "immutable", "kind", "metadata", "stringData", "type"];
        let unknown = members.iter().filter(|member| !known.contains(&&*member.key));
        let named = unknown.map(|member| format!("{} is not a field of a Secret", member.key));
        secret.left_out.extend(named);
    }
    Ok(secret)
}

fn decoded(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Null => Some(Vec::new()),
        // Such as `1234` and `true`, which happen to be base64 too. Kubernetes refuses them.
        Value::Bare(word) if serde_json::from_str::<Json>(word).is_ok() => None,
        value => BASE64.decode(value.text()?.replace(['\r', '\n'], "")).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const YAML: &str = "kind: Secret\nmetadata: {name: db, namespace: prod}\ndata:\n  password: YQ==\n  key: /w==\n";

    #[test]
    fn values_are_decoded_and_binary_ones_marked() {
        let item = json!({
            "metadata": { "name": "db", "namespace": "prod" }, "data": { "password": "YQ\n==", "key": "/w==" }
        });
        let list = json!({ "kind": "SecretList", "items": [item] });
        for text in [list.to_string(), format!("{list}\n{{\"items\": []}}"), YAML.to_owned()] {
            let secret = &parse(&text).unwrap().secrets["prod/db"];
            assert_eq!(json!(secret.history.values()), json!([{ "password": "a", "key": "/w==" }]));
            assert_eq!(secret.base64_keys, ["key"]);
        }
    }

    #[test]
    fn each_document_is_imported_or_named() {
        let text = format!(
            "---\n{YAML}---\nkind: ConfigMap\nmetadata: {{name: web}}\n---\n\
             kind: Secret\nmetadata: {{name: 2024}}\nstringData: {{zip: 01067, country: NO, v: 1.10}}\nstringdata: {{}}\n"
        );
        let found = parse(&text).unwrap();
        assert_eq!(found.others, ["ConfigMap web"]);
        let typed = &found.secrets["default/2024"];
        let expected = json!([{ "zip": "01067", "country": "NO", "v": "1.10" }]);
        assert_eq!(json!(typed.history.values()), expected);
        assert_eq!(typed.left_out, ["stringdata is not a field of a Secret"]);
    }

    #[test]
    fn credentials_of_the_cluster_are_imported_only_on_request() {
        let text = format!(
            "{YAML}---\nkind: Secret\ntype: kubernetes.io/service-account-token\nmetadata: {{name: admin}}\n\
             ---\nkind: Secret\ntype: bootstrap.kubernetes.io/token\nmetadata: {{name: join}}\n\
             ---\nkind: Secret\nmetadata: {{name: holdfast-webhook}}\ndata: {{ca.key: YQ==}}\n\
             ---\nkind: Secret\nmetadata: {{name: slack-webhook}}\ndata: {{url: YQ==}}\n"
        );
        let selected = |all: bool| -> Vec<String> {
            parse(&text).unwrap().select(all, &mut Summary::default()).into_keys().collect()
        };
        assert_eq!(selected(false), ["default/slack-webhook", "prod/db"]);
        assert_eq!(selected(true).len(), 5);
    }

    #[test]
    fn errors_have_the_line_but_no_value() {
        for (text, expected) in [
            (YAML.replace("YQ==", "1234"), "line 4: prod/db: password is not base64"),
            (YAML.replace("YQ==", "canary"), "line 4: prod/db: password is not base64"),
            (format!("{YAML}stringData: {{a: [canary]}}"), "line 6: prod/db: a is not a string"),
            (format!("{YAML}---\n{YAML}"), "line 7: prod/db: this Secret is given twice"),
            ("kind: ConfigMap".to_owned(), "there is no Kubernetes Secret"),
            (String::new(), "there is no Kubernetes Secret"),
        ] {
            assert_eq!(parse(&text).err().unwrap(), expected);
        }
    }
}
