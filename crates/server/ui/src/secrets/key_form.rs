//! The form for one key, in the table of keys. Its baseline has only that key, so a save keeps all others.

use super::edit::{is_conflict, store};
use super::merge::{Baseline, Values};
use super::values::{Row, draft, shown};
use super::{Content, Place, read};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{correctable, done};
use crate::pages::share;
use crate::reply::Reply;
use askama::Template;
use std::ops::ControlFlow;

/// Maximum number of attempts to save one key while others save other keys of the secret.
const ATTEMPTS_MAX: usize = 5;

/// No `Debug`: it can have a value.
#[derive(Template)]
#[template(path = "key_form.html")]
pub(super) struct KeyForm<'a> {
    browser: &'a Browser<'a>,
    /// The address of the table.
    table: String,
    secret: Place,
    /// The secrets of the folder that the user may edit.
    editable: Vec<String>,
    /// `None` for a new key, whose name and secret the user chooses.
    pub(super) key: Option<String>,
    row: Row,
    baseline: Baseline,
    is_json: bool,
    pub(super) error: Option<String>,
}

/// An environment has no version until its first key is saved.
async fn current(client: Client<'_>, secret: &Place) -> Result<Content, Failure> {
    match read(client, secret, 0).await {
        Err(failure) if failure.is_missing() => Ok(Content::default()),
        content => content,
    }
}

impl<'a> KeyForm<'a> {
    /// Does what the form asks for, or returns the form to show.
    pub(super) async fn answer(
        browser: &'a Browser<'a>,
        client: Client<'_>,
        folder: &Place,
        editable: Vec<String>,
    ) -> Result<ControlFlow<Reply, Self>, Failure> {
        let (form, query) = (&browser.form, &browser.query);
        let name = if form.has("in") { form.get("in") } else { query.get("in") };
        let key: Option<String> = serde_json::from_str(query.get("key")).ok();
        let secret = folder.at(format!("{}{name}", folder.path));
        let stored =
            if key.is_some() { current(client, &secret).await?.values } else { Values::new() };
        let own: Values =
            stored.into_iter().filter(|(name, _)| Some(name) == key.as_ref()).collect();
        let mut open = Self {
            browser,
            table: format!("{}?keys", folder.url()),
            row: match &key {
                Some(key) if own.is_empty() => Row { key: key.clone(), ..Row::default() },
                Some(key) => Row::hidden(key),
                None => Row::default(),
            },
            baseline: Baseline::of(form.stamps, &own),
            is_json: own.values().any(|value| !value.is_string()),
            error: None,
            secret,
            editable,
            key,
        };
        match (browser.action(), own.iter().next()) {
            ("reveal", Some((_, value))) => {
                open.row.value = shown(value);
                open.row.seen = form.stamps.of(&open.row.old, &open.row.value);
            }
            ("share", Some((key, value))) => {
                return share::values(
                    browser,
                    client,
                    serde_json::json!({ key: value }),
                    &open.table,
                )
                .await
                .map(ControlFlow::Break);
            }
            ("save" | "remove", _) => {
                open.row = Row::all(form)?.pop().unwrap_or_default();
                open.baseline = Baseline::decode(form.stamps, form.get("was"));
                match correctable(open.save(client).await)? {
                    Ok(code) => return done(&open.table, code).map(ControlFlow::Break),
                    Err(failure) => open.error = Some(failure.text()),
                }
            }
            _ => {}
        }
        Ok(ControlFlow::Continue(open))
    }

    /// Returns the code of the notice.
    async fn save(&self, client: Client<'_>) -> Result<&'static str, Failure> {
        let (row, removes) = (&self.row, self.browser.action() == "remove");
        if row.old.is_empty() && (row.key.is_empty() || row.value.is_empty()) {
            return Err(Failure::invalid("Enter the key and its value."));
        }
        let rows = if removes { &[] } else { std::slice::from_ref(row) };
        for _ in 0..ATTEMPTS_MAX {
            let stored = current(client, &self.secret).await?;
            if stored.deleted {
                return Err(Failure::invalid(
                    "The current version is deleted. Bring it back on the secret’s page first.",
                ));
            }
            if row.old.is_empty() && stored.values.contains_key(&row.key) {
                return Err(Failure::invalid(&format!(
                    "{} already has this key, so nothing was saved.",
                    self.secret.name()
                )));
            }
            let merged = draft(&self.browser.form, rows, &stored.values)
                .and_then(|(draft, _)| self.baseline.merge(draft, &stored.values));
            let values = merged.map_err(|why| Failure::invalid(&why))?;
            if values == stored.values {
                return Ok("unchanged");
            }
            match store(client, &self.secret, values, stored.version).await {
                Err(failure) if is_conflict(&failure) => {}
                saved => return saved.map(|()| "key-saved"),
            }
        }
        Err(Failure::invalid("Others keep changing this secret, so nothing was saved. Save again."))
    }

    fn may_edit(&self) -> bool {
        self.editable.iter().any(|name| name == self.secret.name())
    }
}
