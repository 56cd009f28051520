//! Compares two versions of a secret. The values are shown only when the user asks for them.

use super::values::shown;
use super::{Crumb, Place, read};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::reply::Reply;
use crate::text::members_of;
use askama::Template;
use serde_json::{Map, Value as Json};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Added,
    Removed,
    Changed,
    Same,
}

impl Change {
    const fn word(self) -> &'static str {
        match self {
            Self::Added => "added",
            Self::Removed => "removed",
            Self::Changed => "changed",
            Self::Same => "same",
        }
    }
}

struct Line {
    key: String,
    change: Change,
    old: String,
    new: String,
}

#[derive(Template)]
#[template(path = "compare.html")]
struct Compare<'a> {
    crumbs: Vec<Crumb>,
    name: &'a str,
    url: String,
    from: u64,
    to: u64,
    /// All versions that there are, newest first.
    versions: Vec<u64>,
    lines: Vec<Line>,
    revealed: bool,
    form_token: String,
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
) -> Result<Reply, Failure> {
    let number = |name: &str| browser.query.get(name).parse::<u64>().unwrap_or_default();
    let metadata = place.api("metadata");
    let (from, to, metadata) = futures::join!(
        read(client, place, number("from")),
        read(client, place, number("to")),
        client.read(&metadata)
    );
    let (from, to) = (from?, to?);
    let metadata = metadata.unwrap_or_default();
    let mut versions: Vec<u64> =
        members_of(&metadata["versions"]).filter_map(|(number, _)| number.parse().ok()).collect();
    versions.sort_unstable_by_key(|number| std::cmp::Reverse(*number));
    let mut crumbs = place.crumbs();
    crumbs.push(Crumb { label: place.name().to_owned(), url: place.url() });
    let mut lines = lines(&from.values, &to.values);
    let revealed = browser.is_post;
    if !revealed {
        for line in &mut lines {
            line.old.clear();
            line.new.clear();
        }
    }
    let page = Compare {
        crumbs,
        name: place.name(),
        url: place.url(),
        from: from.version,
        to: to.version,
        versions,
        lines,
        revealed,
        form_token: browser.form_token(),
    };
    browser.page(&format!("Compare versions of {}", place.name()), Tab::Secrets, &page)
}

/// All keys of both versions, those that differ first.
fn lines(from: &Map<String, Json>, to: &Map<String, Json>) -> Vec<Line> {
    let removed = from.keys().filter(|key| !to.contains_key(*key));
    let line = |key: &String| {
        let (old, new) = (from.get(key), to.get(key));
        let change = match (old, new) {
            (None, _) => Change::Added,
            (_, None) => Change::Removed,
            (old, new) if old == new => Change::Same,
            _ => Change::Changed,
        };
        Line {
            key: key.clone(),
            change,
            old: old.map(shown).unwrap_or_default(),
            new: new.map(shown).unwrap_or_default(),
        }
    };
    let mut lines: Vec<Line> = to.keys().chain(removed).map(line).collect();
    lines.sort_by_key(|line| line.change == Change::Same);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn differences_come_first() {
        let map = |value: Json| value.as_object().cloned().unwrap();
        let from = map(json!({ "same": 1, "changed": "a", "removed": "x" }));
        let to = map(json!({ "same": 1, "changed": "b", "added": "y" }));
        let found = lines(&from, &to);
        let found: Vec<(&str, Change)> =
            found.iter().map(|line| (line.key.as_str(), line.change)).collect();
        let expected = [
            ("changed", Change::Changed),
            ("added", Change::Added),
            ("removed", Change::Removed),
            ("same", Change::Same),
        ];
        assert_eq!(found, expected);
    }
}
