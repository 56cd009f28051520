//! What the API says about an unsaved policy: lint findings, and who gains or loses access.

use crate::admin::calls::{look_up, text};
use crate::admin::{people, tokens};
use crate::api::{Client, Failure};
use crate::kit::{Html, List, Note, Row, generated};
use crate::pages::access::texts;
use crate::text::elements;
use askama::Template;
use holdfast_sanitize::one_line;
use serde_json::Value as Json;

/// The response of `sys/policies/preview`.
pub(super) struct Preview {
    data: Json,
    /// Why there is none.
    pub(super) failure: Option<Failure>,
}

/// Notes and lists below one another.
#[derive(Template)]
#[template(source = "{% for part in parts %}{{ part|safe }}{% endfor %}", ext = "html")]
pub(super) struct Parts {
    parts: Vec<Html>,
}

impl Preview {
    /// An empty text stands for deleting the policy.
    pub(super) async fn of(client: Client<'_>, name: &str, policy: &str) -> Result<Self, Failure> {
        let path = format!("sys/policies/preview/{name}");
        let (data, failure) = match look_up(client, &path, "policy", policy).await {
            Ok(data) => (data, None),
            Err(failure) if failure.is_sealed() => return Err(failure),
            // The editor must stay, with its text.
            Err(failure) => (Json::Null, Some(failure)),
        };
        Ok(Self { data, failure })
    }

    pub(super) fn lint(&self) -> List {
        let row = |finding: &Json| {
            Row::new(&format!("Line {}", finding["line"]), "").note(text(&finding["text"]))
        };
        let empty = match self.failure {
            Some(_) => "The policy was not checked.",
            None => "No findings.",
        };
        List::new("Lint", empty).rows(elements(&self.data["findings"]).iter().map(row))
    }

    pub(super) fn effect(&self) -> Parts {
        if let Some(failure) = &self.failure {
            let text = format!("The effect is not known: {}", failure.text());
            return Parts { parts: vec![Html::of(&Note::new("warn", &text))] };
        }
        let mut parts = Vec::new();
        if let Some(changes) = self.data["changes"].as_array() {
            let list = List::new("What changes in the policy", "It grants the same as before.");
            parts.push(Html::of(&list.rows(changes.iter().map(change))));
        }
        for gap in texts(&self.data["gaps"]) {
            let text = format!("Others may gain or lose access too: {gap}.");
            parts.push(Html::of(&Note::new("warn", &text)));
        }
        let holders = elements(&self.data["holders"]);
        if !holders.is_empty() || self.data["complete"] == true {
            let empty = match self.data["unaffected"].as_u64() {
                Some(0) => "Nobody has this policy.",
                _ => "Nobody. Those who have the policy keep the access that they have now.",
            };
            let list = List::new("Who gains or loses access", empty);
            parts.push(Html::of(&list.rows(holders.iter().map(holder))));
        }
        Parts { parts }
    }
}

/// Such as `gains read, list`; empty if there are no capabilities.
fn phrase(verb: &str, capabilities: &Json) -> String {
    match texts(capabilities).as_slice() {
        [] => String::new(),
        names => format!("{verb} {}", names.join(", ")),
    }
}

/// What is gained, what is lost, and whether constraints change. Each can be empty.
fn phrases(change: &Json) -> [String; 3] {
    let constraints =
        if change["constraints_changed"] == true { "has other constraints" } else { "" };
    [phrase("gains", &change["gained"]), phrase("loses", &change["lost"]), constraints.to_owned()]
}

fn change(change: &Json) -> Row {
    let [gained, lost, constraints] = phrases(change);
    Row::new(text(&change["path"]), "")
        .tag("good", &gained)
        .tag("bad", &lost)
        .tag("warn", &constraints)
}

fn holder(holder: &Json) -> Row {
    let (kind, id) = (text(&holder["type"]), text(&holder["id"]));
    let path = text(&holder["path"]);
    let (link, kind) = match kind {
        _ if !path.is_empty() => {
            (generated(path), format!("{} {kind}", text(&holder["auth_type"])))
        }
        "token" => (tokens::address(id), kind.to_owned()),
        _ => (people::address(kind, id), kind.to_owned()),
    };
    let changes = elements(&holder["changes"]);
    let sentence = |change: &Json| {
        let mut phrases = phrases(change).to_vec();
        phrases.retain(|phrase| !phrase.is_empty());
        format!("{} on {}", phrases.join(" and "), text(&change["path"]))
    };
    let sentences: Vec<String> = changes.iter().map(sentence).collect();
    let has = |field: &str| changes.iter().any(|change| !elements(&change[field]).is_empty());
    Row::new(&one_line(text(&holder["name"])), &link)
        .note(&sentences.join("; "))
        .tag("", &kind)
        .tag("good", if has("gained") { "gains" } else { "" })
        .tag("bad", if has("lost") { "loses" } else { "" })
}
