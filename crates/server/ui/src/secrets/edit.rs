//! The form for a new secret or a new version.
//!
//! The page does not contain the stored values unless the user asks for them. The user's changes are
//! merged into the secret as it is stored when they arrive, with check-and-set if the engine has it.

use super::merge::{Baseline, Values};
use super::values::{Row, draft, shown};
use super::{Content, Crumb, Place, read};
use crate::admin::calls::{check_new, optional};
use crate::api::{Ask, Client, Failure, grants};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::kit::{Note, correctable, done, json_object};
use crate::reply::Reply;
use askama::Template;
use http::StatusCode;
use serde_json::{Value as Json, json};

/// Empty rows for new keys. The script adds more.
const EMPTY_ROWS: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Create,
    Merge,
    /// The user may not read the secret, but may patch it.
    Patch,
    /// The user may only write the whole secret.
    Replace,
}

impl Mode {
    const fn id(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Merge => "merge",
            Self::Patch => "patch",
            Self::Replace => "replace",
        }
    }
}

#[derive(Template)]
#[template(path = "edit.html")]
struct Edit<'a> {
    browser: &'a Browser<'a>,
    /// The secret, or the folder of a new one.
    place: &'a Place,
    crumbs: Vec<Crumb>,
    mode: Mode,
    /// Without values unless the mode is [`Mode::Merge`].
    stored: Content,
    /// The version that the form was made from; 0 if it is unknown.
    version: u64,
    baseline: Baseline,
    rows: Vec<Row>,
    /// The text of the JSON editor, which replaces the rows.
    json: Option<String>,
    error: Option<String>,
}

/// The form for a new secret in a folder, or for a secret.
pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    place: &Place,
) -> Result<Reply, Failure> {
    let (mode, stored) = match load(client, place).await {
        Err(failure) if failure.is_missing() && !browser.is_post => return done(&place.url(), ""),
        Err(failure) if failure.is_missing() => {
            return Err(Failure::invalid(
                "The secret was erased or moved meanwhile, so nothing was saved.",
            ));
        }
        loaded => loaded?,
    };
    let form = &browser.form;
    let mut crumbs = place.crumbs();
    crumbs.push(Crumb { label: place.name().to_owned(), url: place.url() });
    let mut edit = Edit {
        browser,
        place,
        crumbs,
        mode,
        version: form.get("version").parse().unwrap_or(stored.version),
        baseline: Baseline::decode(form.stamps, form.get("was")),
        rows: Row::all(form)?,
        json: form.has("json").then(|| form.get("json").to_owned()),
        error: None,
        stored,
    };
    if !browser.is_post {
        edit.baseline = Baseline::of(form.stamps, &edit.stored.values);
        edit.rows = edit.stored.values.keys().map(|key| Row::hidden(key)).collect();
        return Ok(edit.show());
    }
    if mode != Mode::Create && form.get("mode") != mode.id() {
        let text = "This form is out of date, or your rights have changed. Nothing was saved: open it again.";
        return Err(Failure::invalid(text));
    }
    match browser.action() {
        "reveal" => edit.reveal(),
        "json" => edit.error = edit.switch_to_json().err(),
        _ => match correctable(edit.save(client).await)? {
            Ok(reply) => return Ok(reply),
            Err(failure) if is_conflict(&failure) => edit.error = Some(edit.conflict().to_owned()),
            Err(failure) => edit.error = Some(failure.text()),
        },
    }
    Ok(edit.show())
}

async fn load(client: Client<'_>, place: &Place) -> Result<(Mode, Content), Failure> {
    let mut unknown = Content::default();
    if place.is_folder() {
        return Ok((Mode::Create, unknown));
    }
    let denied = match read(client, place, 0).await {
        Err(failure) if failure.is_denied() => failure,
        stored => return Ok((Mode::Merge, stored?)),
    };
    let granted = client.capabilities(&[&place.api("data")]).await.concat();
    // The read may have failed for another reason, such as an expired token or missing MFA.
    if grants(&granted, &["read"]) {
        return Err(denied);
    }
    let mode = if place.versioned && grants(&granted, &["patch"]) {
        Mode::Patch
    } else if grants(&granted, &["update"]) {
        Mode::Replace
    } else {
        return Err(denied);
    };
    if place.versioned
        && let Some(metadata) = optional(client.read(&place.api("metadata")).await)?
    {
        unknown.version = metadata["current_version"].as_u64().unwrap_or_default();
    }
    Ok((mode, unknown))
}

impl Edit<'_> {
    fn show(mut self) -> Reply {
        self.rows.retain(|row| !(row.key.is_empty() && row.value.is_empty()));
        self.rows.extend(vec![Row::default(); EMPTY_ROWS]);
        let status = if self.error.is_some() { StatusCode::BAD_REQUEST } else { StatusCode::OK };
        self.browser.page_with(status, &self.title(), Tab::Secrets, &self)
    }

    fn title(&self) -> String {
        match self.mode {
            Mode::Create => "New secret".to_owned(),
            _ => format!("Edit {}", self.place.name()),
        }
    }

    fn new_name(&self) -> &str {
        let Browser { form, query, .. } = self.browser;
        if form.has("name") { form } else { query }.trimmed("name")
    }

    fn has_hidden(&self) -> bool {
        self.rows.iter().any(Row::is_hidden)
    }

    fn is_json(&self, row: &Row) -> bool {
        row.stored(&self.stored.values).is_some_and(|(_, value)| !value.is_string())
    }

    /// Fills in the stored values. Only the keys whose current value the user then sees get a new baseline.
    fn reveal(&mut self) {
        for row in &mut self.rows {
            if row.is_hidden()
                && row.value.is_empty()
                && !row.key.is_empty()
                && let Some((key, value)) = row.stored(&self.stored.values)
            {
                row.value = shown(value);
                row.seen = self.browser.form.stamps.of(&row.old, &row.value);
                self.baseline.insert(key, value);
            }
        }
    }

    /// Keeps what the user has entered so far.
    fn switch_to_json(&mut self) -> Result<(), String> {
        self.json = Some(format!("{:#}", Json::Object(self.merged()?.0)));
        self.baseline = Baseline::of(self.browser.form.stamps, &self.stored.values);
        Ok(())
    }

    /// The secret to store, and warnings.
    fn merged(&self) -> Result<(Values, Vec<String>), String> {
        let (draft, warnings) = match &self.json {
            Some(text) => {
                let whole = json_object(text).map_err(|why| format!("The text {why}."))?;
                (self.baseline.compare(whole), Vec::new())
            }
            None => draft(&self.browser.form, &self.rows, &self.stored.values)?,
        };
        Ok((self.baseline.merge(draft, &self.stored.values)?, warnings))
    }

    async fn save(&self, client: Client<'_>) -> Result<Reply, Failure> {
        let (values, warnings) = self.merged().map_err(|why| Failure::invalid(&why))?;
        if values.is_empty() && self.mode != Mode::Merge {
            return Err(Failure::invalid("Enter at least one key with its value."));
        }
        let (url, code) = match self.mode {
            Mode::Create => (self.create(client, values).await?.url(), "created"),
            Mode::Merge => (self.place.url(), self.update(client, values).await?),
            Mode::Patch | Mode::Replace => {
                self.write_unread(client, values).await?;
                (self.place.url(), "stored")
            }
        };
        if warnings.is_empty() {
            return done(&url, code);
        }
        let page = self.place.page("Saved, with warnings").button_if(true, "Continue", &url);
        warnings
            .iter()
            .fold(page, |page, warning| page.with(&Note::new("warn", warning)))
            .show(self.browser)
    }

    /// Never replaces a secret.
    async fn create(&self, client: Client<'_>, values: Values) -> Result<Place, Failure> {
        let name = self.new_name().trim_matches('/');
        if name.is_empty() {
            return Err(Failure::invalid("Enter a name."));
        }
        let place = self.place.at(format!("{}{name}", self.place.path));
        if !place.versioned {
            check_new(client, &place.full(), "name").await?;
        }
        store(client, &place, values, 0).await?;
        Ok(place)
    }

    /// Returns the code of the notice.
    async fn update(&self, client: Client<'_>, values: Values) -> Result<&'static str, Failure> {
        let (stored, versioned) = (&self.stored, self.place.versioned);
        if values == stored.values {
            return Ok(if versioned { "unchanged" } else { "same" });
        }
        let is_stale = Baseline::of(self.browser.form.stamps, &stored.values).encode()
            != self.baseline.encode();
        if is_stale && stored.deleted {
            return Err(Failure::invalid(
                "The secret was deleted meanwhile, so nothing was saved.",
            ));
        }
        store(client, self.place, values, stored.version).await?;
        Ok(match (is_stale, versioned) {
            (true, _) => "merged",
            (false, true) => "saved",
            (false, false) => "stored",
        })
    }

    async fn write_unread(&self, client: Client<'_>, values: Values) -> Result<(), Failure> {
        if !self.place.versioned {
            return store(client, self.place, values, 0).await;
        }
        let patches = self.mode == Mode::Patch;
        if patches && values.values().any(|value| value.is_null() || value.is_object()) {
            let text =
                "A patch cannot store null or an object as entered. Use `holdfast kv patch`.";
            return Err(Failure::invalid(text));
        }
        let mut body = json!({ "data": values });
        if self.version > 0 {
            body["options"] = json!({ "cas": self.version });
        }
        let (method, path) = (if patches { "PATCH" } else { "POST" }, self.place.api("data"));
        client.send(Ask::new(method, &path).body(body)).await.map(drop)
    }

    /// Why check-and-set failed.
    const fn conflict(&self) -> &'static str {
        match self.mode {
            Mode::Create => "A secret with this name exists. Open it to change it.",
            Mode::Merge => {
                "Somebody has saved at the same moment, so yours was not saved. Save again."
            }
            _ if self.version == 0 => {
                "This secret requires check-and-set, so you need to be able to read its metadata."
            }
            _ => {
                "Somebody has saved another version meanwhile, so yours was not saved. Open the page again."
            }
        }
    }
}

/// Stores a secret if `version` is still the current one; 0 if there must be none.
pub(super) async fn store(
    client: Client<'_>,
    place: &Place,
    values: Values,
    version: u64,
) -> Result<(), Failure> {
    let body = if place.versioned {
        json!({ "data": values, "options": { "cas": version } })
    } else {
        Json::Object(values)
    };
    client.write(&place.api("data"), body).await.map(drop)
}

pub(super) fn is_conflict(failure: &Failure) -> bool {
    failure.status == 400 && failure.errors.iter().any(|text| text.contains("check-and-set"))
}
