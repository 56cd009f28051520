//! The parts from which pages are put together: forms, lists, facts and notes.
//!
//! Each part is a template, and escapes the text that it is given.

mod changes;
mod command;
mod editor;
mod facts;
mod list;
mod rights;
mod syntax;

pub(crate) use changes::{Stamps, Unsaved, edited, restored, with_line_feeds};
pub(crate) use command::Command;
pub(crate) use editor::{Editor, Input, confirmed, lines};
pub(crate) use facts::{Facts, is_secret_name};
pub(crate) use list::{Action, List, Listing, Row};
pub(crate) use rights::Rights;
pub(crate) use syntax::{add_pairs, json_object, strict_json};

use crate::api::{Failure, encoded};
use crate::browser::Browser;
use crate::frame::Tab;
use crate::reply::{Reply, redirect};
use crate::text::{elements, plain};
use askama::Template;
use askama::filters::HtmlSafe;
use http::StatusCode;
use serde_json::Value as Json;
use std::fmt::{Display, Formatter, Result as Written};
use url::form_urlencoded;

/// What a template has rendered.
pub(crate) struct Html(String);

impl Html {
    pub(crate) fn of(part: &impl Template) -> Self {
        Self(part.render().unwrap_or_default())
    }
}

impl HtmlSafe for Html {}

impl Display for Html {
    fn fmt(&self, f: &mut Formatter<'_>) -> Written {
        f.write_str(&self.0)
    }
}

struct Link {
    label: String,
    url: String,
}

impl Link {
    fn new(label: &str, url: &str) -> Self {
        Self { label: label.to_owned(), url: url.to_owned() }
    }
}

/// A page with a title and parts below one another.
#[derive(Template)]
#[template(path = "kit/page.html")]
pub(crate) struct Page {
    title: String,
    tab: Tab,
    crumbs: Vec<Link>,
    tag: String,
    intro: String,
    buttons: Vec<Link>,
    parts: Vec<Html>,
    side: Vec<Html>,
}

impl Page {
    /// A page below "Administration".
    pub(crate) fn new(title: &str) -> Self {
        Self::in_tab(title, Tab::Admin).under("Administration", "/ui/admin/")
    }

    /// A page without links to pages above it.
    pub(crate) fn in_tab(title: &str, tab: Tab) -> Self {
        Self {
            title: title.to_owned(),
            tab,
            crumbs: Vec::new(),
            tag: String::new(),
            intro: String::new(),
            buttons: Vec::new(),
            parts: Vec::new(),
            side: Vec::new(),
        }
    }

    /// Adds a link to a page above this one.
    pub(crate) fn under(mut self, label: &str, url: &str) -> Self {
        self.crumbs.push(Link::new(label, url));
        self
    }

    pub(crate) fn tag(mut self, text: &str) -> Self {
        self.tag = text.to_owned();
        self
    }

    pub(crate) fn intro(mut self, text: &str) -> Self {
        self.intro = text.to_owned();
        self
    }

    /// Adds a link beside the title. The first one is emphasised.
    pub(crate) fn button_if(mut self, shown: bool, label: &str, url: &str) -> Self {
        if shown {
            self.buttons.push(Link::new(label, url));
        }
        self
    }

    pub(crate) fn with(self, part: &impl Template) -> Self {
        self.with_if(true, part)
    }

    pub(crate) fn with_if(mut self, shown: bool, part: &impl Template) -> Self {
        if shown {
            self.parts.push(Html::of(part));
        }
        self
    }

    /// Adds a note for each warning in a response.
    pub(crate) fn with_warnings(self, answer: &Json) -> Self {
        let notes =
            elements(&answer["warnings"]).iter().map(|text| Note::new("warn", &plain(text)));
        notes.fold(self, |page, note| page.with(&note))
    }

    /// Adds a part to the narrow column.
    pub(crate) fn beside_if(mut self, shown: bool, part: &impl Template) -> Self {
        if shown {
            self.side.push(Html::of(part));
        }
        self
    }

    /// The status is 200 also if a form shows an error: the page is then what the user needs.
    pub(crate) fn show(&self, browser: &Browser<'_>) -> Result<Reply, Failure> {
        Ok(browser.page_with(StatusCode::OK, &self.title, self.tab, self))
    }
}

/// A message in a coloured box.
#[derive(Template)]
#[template(path = "kit/note.html")]
pub(crate) struct Note {
    tone: &'static str,
    text: String,
}

impl Note {
    /// `tone` is `good`, `warn` or `bad`.
    pub(crate) fn new(tone: &'static str, text: &str) -> Self {
        Self { tone, text: text.to_owned() }
    }

    fn is_good(&self) -> bool {
        self.tone == "good"
    }
}

/// An address with a query. Parameters without a value are left out.
pub(crate) fn url(page: &str, parameters: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(parameters.iter().filter(|(_, value)| !value.is_empty()));
    let query = query.finish();
    match (query.is_empty(), page.contains('?')) {
        (true, _) => page.to_owned(),
        (false, true) => format!("{page}&{query}"),
        (false, false) => format!("{page}?{query}"),
    }
}

/// The address of the page that is generated for a path of the API. Lists and mounts end with a slash.
pub(crate) fn generated(path: &str) -> String {
    format!("/ui/api/{}", encoded(path))
}

/// Goes to a page after a change. `code` chooses the notice there.
pub(crate) fn done(page: &str, code: &str) -> Result<Reply, Failure> {
    Ok(redirect(&url(page, &[("done", code)])))
}

/// Separates a failure that the user can correct in the form from those that need a page of their own.
pub(crate) fn correctable<T>(outcome: Result<T, Failure>) -> Result<Result<T, Failure>, Failure> {
    match outcome {
        Err(failure) if !matches!(failure.status, 400 | 404 | 409 | 412 | 413 | 422 | 502) => {
            Err(failure)
        }
        outcome => Ok(outcome),
    }
}
