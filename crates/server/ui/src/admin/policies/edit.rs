//! The policy editor, with lint and the tester. A text can be saved only after its effect was shown.

use super::preview::Preview;
use super::{API, BUILT_IN, PAGE, address};
use crate::admin::calls::{finish, optional, text, time};
use crate::api::{Client, Failure};
use crate::browser::{Browser, Form};
use crate::kit::{Command, Facts, Html, Note, Page, Rights, done, restored, url, with_line_feeds};
use crate::pages::access::{OPERATIONS, policy_names, verdict};
use crate::reply::Reply;
use askama::Template;
use holdfast_team::{Among, find_entity};
use serde_json::{Value as Json, json};

#[derive(Template)]
#[template(path = "admin/policy.html")]
struct Draft<'a> {
    form_token: String,
    address: String,
    is_new: bool,
    may_write: bool,
    name: &'a str,
    name_error: String,
    text: String,
    text_error: String,
    /// The stored version that the draft replaces, 0 if there is none.
    version: u64,
    /// The stamp of its text. A policy that was deleted and created again can have the same version.
    was: String,
    /// A hash of the draft whose effect the page shows; empty if it cannot be saved.
    reviewed: String,
    /// Above the text.
    notes: Vec<Html>,
    /// Below the text.
    results: Vec<Html>,
    lint: Option<Html>,
    verdict: Option<Html>,
    command: Html,
    operations: &'a [&'static str],
    path: &'a str,
    operation: &'a str,
    policies: &'a str,
    entity: &'a str,
}

/// Edits the policy with this name, or a new one.
pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    known: Option<&str>,
) -> Result<Reply, Failure> {
    let is_sent = browser.action() == "policy";
    let name = known.unwrap_or_else(|| browser.form.trimmed("name"));
    let path = format!("{API}/{name}");
    let stored = match known {
        None => Json::Null,
        Some(_) => match client.read(&path).await {
            // Somebody has deleted it. The draft must stay.
            Err(failure) if is_sent && failure.is_missing() => Json::Null,
            read => read?,
        },
    };
    let title = stored["name"].as_str().or(known).unwrap_or("New policy");
    let page = Page::new(title).under("Policies", PAGE);
    if known.is_some() && matches!(title, "root" | "response-wrapping") {
        let intro = match title {
            "root" => "This built-in policy allows everything. It cannot be changed.",
            _ => "Only wrapping tokens have this built-in policy. It cannot be changed.",
        };
        return page.intro(intro).show(browser);
    }
    let mut draft = Draft::new(browser, client, name, &stored);
    draft.is_new = known.is_none();
    let mut may_delete = false;
    if known.is_some() {
        let rights = Rights::ask(client, &[path.as_str()]).await;
        draft.may_write = rights.may(&path, "update");
        may_delete = rights.may(&path, "delete") && !BUILT_IN.contains(&title);
    }
    if is_sent {
        if let Some(reply) = draft.submit(browser, client, &stored).await? {
            return Ok(reply);
        }
        draft.verdict = draft.test(client).await;
    } else if known.is_some() && draft.may_write {
        let preview = Preview::of(client, name, &draft.text).await?;
        draft.lint = Some(Html::of(&preview.lint()));
    }
    let deletion = url("/ui/admin/policies/delete", &[("name", name)]);
    let deletes = if may_delete { "Delete this policy…" } else { "" };
    let facts = Facts::new("")
        .text("Version", &draft.version.to_string())
        .when("Changed", time(&stored["modified"]))
        .when("Expires", time(&stored["expiration"]))
        .link("More", deletes, &deletion);
    page.with(&draft).with_if(stored.is_object(), &facts).show(browser)
}

impl<'a> Draft<'a> {
    fn new(browser: &'a Browser<'_>, client: Client<'_>, name: &'a str, stored: &Json) -> Self {
        let form = &browser.form;
        let is_sent = browser.action() == "policy";
        let command = Command::new(client.namespace, "policy write")
            .arg(if name.is_empty() { "NAME" } else { name })
            .arg("policy.hcl");
        Self {
            form_token: browser.form_token(),
            address: browser.here(),
            is_new: true,
            may_write: true,
            name,
            name_error: String::new(),
            text: if is_sent {
                with_line_feeds(form.get("policy"))
            } else {
                text(&stored["policy"]).to_owned()
            },
            text_error: String::new(),
            version: stored["version"].as_u64().unwrap_or_default(),
            was: form.stamps.of("policy", text(&stored["policy"])),
            reviewed: String::new(),
            notes: Vec::new(),
            results: Vec::new(),
            lint: None,
            verdict: None,
            command: Html::of(&command),
            operations: &OPERATIONS,
            path: form.trimmed("path"),
            operation: form.trimmed("operation"),
            policies: if is_sent { form.trimmed("policies") } else { "default" },
            entity: form.trimmed("entity"),
        }
    }

    fn note(&mut self, tone: &'static str, text: &str) {
        self.notes.push(Html::of(&Note::new(tone, text)));
    }

    fn hash(&self) -> String {
        let all = format!("{}\n{}\n{}", self.version, self.name, self.text);
        blake3::hash(all.as_bytes()).to_hex().to_string()
    }

    /// Saves the draft or reviews it. Returns the next page if it was saved.
    async fn submit(
        &mut self,
        browser: &Browser<'_>,
        client: Client<'_>,
        stored: &Json,
    ) -> Result<Option<Reply>, Failure> {
        let form = &browser.form;
        // First, because the next page has the current version, also if it shows another error.
        let is_current = self.check_version(form, stored);
        match restored(&self.text, text(&stored["policy"])) {
            Ok(text) => self.text = text,
            Err(why) => self.text_error = why.text().to_owned(),
        }
        if !self.may_write || !self.is_complete(client).await? {
            return Ok(None);
        }
        if is_current && form.get("also") == "save" {
            if form.get("reviewed") != self.hash() {
                self.note("warn", "The text has changed since the review, so it was not saved. Look at its effect below, then save.");
            } else if stored["policy"] == self.text.as_str() {
                return done(&address(self.name), "same").map(Some);
            } else {
                match self.save(client, stored).await {
                    Ok(answer) => {
                        return finish(browser, &answer, &address(self.name), "stored").map(Some);
                    }
                    Err(failure) if failure.is_held() => return Err(failure),
                    // After a server error, the outcome can be unknown.
                    Err(failure) => self.note("bad", &format!("Saving failed: {}", failure.text())),
                }
            }
        }
        let preview = Preview::of(client, self.name, &self.text).await?;
        if let Some(failure) = preview.failure.as_ref().filter(|why| why.status == 400) {
            let message = failure.text();
            match message.strip_prefix("policy: ") {
                Some(about_text) => self.text_error = about_text.to_owned(),
                None if self.is_new => self.name_error = message,
                None => self.text_error = message,
            }
            return Ok(None);
        }
        self.lint = Some(Html::of(&preview.lint()));
        self.results.insert(0, Html::of(&preview.effect()));
        self.reviewed = self.hash();
        Ok(None)
    }

    async fn is_complete(&mut self, client: Client<'_>) -> Result<bool, Failure> {
        if self.text.trim().is_empty() {
            self.text_error = "is required".to_owned();
        }
        if self.name.is_empty() {
            self.name_error = "is required".to_owned();
        } else if self.is_new {
            let path = format!("{API}/{}", self.name);
            if optional(client.read(&path).await)?.is_some() {
                self.name_error = "is already in use".to_owned();
            }
        }
        Ok(self.text_error.is_empty() && self.name_error.is_empty())
    }

    /// Whether the stored policy is still the one that the user began with. If not, shows it, and the next save replaces it.
    fn check_version(&mut self, form: &Form, stored: &Json) -> bool {
        if form.get("version").parse::<u64>() == Ok(self.version) && form.get("was") == self.was {
            return true;
        }
        if stored.is_null() {
            self.note(
                "bad",
                "Somebody has deleted this policy since you opened it. Saving creates it again.",
            );
            return false;
        }
        self.note("bad", "Somebody has changed this policy since you opened it, so yours was not saved. Their text is below. Saving replaces it.");
        let theirs = Facts::new("The stored policy").copy("Text", text(&stored["policy"]));
        self.results.push(Html::of(&theirs));
        false
    }

    /// A write resets what it leaves out, and PATCH would need another capability.
    async fn save(&self, client: Client<'_>, stored: &Json) -> Result<Json, Failure> {
        let mut body = json!({ "policy": self.text, "cas": self.version });
        if stored["cas_required"] == true {
            body["cas_required"] = json!(true);
        }
        if let Some(end) = stored["expiration"].as_str() {
            body["expiration"] = json!(end);
        }
        client.write(&format!("{API}/{}", self.name), body).await
    }

    /// The tester's answer, if it was asked.
    async fn test(&self, client: Client<'_>) -> Option<Html> {
        if self.path.is_empty() || !self.text_error.is_empty() || !self.name_error.is_empty() {
            return None;
        }
        Some(match self.try_test(client).await {
            Ok(verdict) => verdict,
            Err(failure) if failure.is_denied() => {
                let text = "The test needs the right to read all these policies, and the entity with its groups and their policies.";
                Html::of(&Note::new("warn", text))
            }
            Err(failure) => Html::of(&Note::new("bad", &failure.text())),
        })
    }

    async fn try_test(&self, client: Client<'_>) -> Result<Html, Failure> {
        let mut policies = policy_names(self.policies);
        policies.push(self.name);
        let mut subject =
            json!({ "policies": policies, "policy": self.text, "policy_name": self.name });
        if !self.entity.is_empty() {
            let id = find_entity(&client, self.entity, Among::EnabledFirst).await?;
            subject["entity"] =
                id.ok_or_else(|| Failure::invalid("There is no entity with this name."))?.into();
        }
        let verdict = verdict(client, self.path, self.operation, subject).await?;
        Ok(Html::of(&verdict))
    }
}
