//! Lists.

use super::{Html, url};
use crate::api::{Ask, Client, Failure, names};
use crate::browser::Browser;
use crate::text::When;
use askama::Template;
use serde_json::Value as Json;

/// Names on one page.
const PAGE: usize = 100;

/// One page of the names below a path.
pub(crate) struct Listing {
    pub(crate) names: Vec<String>,
    /// `key_info` of the response.
    pub(crate) info: Json,
    pub(crate) is_denied: bool,
    path: String,
    /// The address of the next page.
    next: String,
}

impl Listing {
    /// Lists the page that the parameter `after` of the browser's address chooses.
    pub(crate) async fn fetch(browser: &Browser<'_>, path: &str) -> Result<Self, Failure> {
        let client: Client<'_> = browser.client()?;
        let after = browser.query.get("after");
        let mut ask = Ask::new("LIST", path).query("limit", PAGE + 1);
        if !after.is_empty() {
            ask = ask.query("after", after);
        }
        let (mut data, is_denied) = match client.listing(ask).await {
            Err(failure) if failure.is_denied() => (Json::Null, true),
            listed => (listed?, false),
        };
        // Some routes ignore `after` and `limit`.
        let mut names = names(&data);
        names.sort_unstable();
        names.retain(|name| name.as_str() > after);
        let mut next = String::new();
        if names.len() > PAGE {
            names.truncate(PAGE);
            next = url(&browser.without("after"), &[("after", names[PAGE - 1].as_str())]);
        }
        Ok(Self {
            names,
            info: data.get_mut("key_info").map(Json::take).unwrap_or_default(),
            is_denied,
            path: path.to_owned(),
            next,
        })
    }

    /// A list without rows yet, which knows whether it is denied and whether it continues.
    pub(crate) fn list(&self, title: &str, empty: &str) -> List {
        let list = List::new(title, empty).next(&self.next);
        if self.is_denied { list.denied("list", &self.path) } else { list }
    }
}

/// Rows in a card, or the reason why there are none.
#[derive(Template)]
#[template(path = "kit/list.html")]
pub(crate) struct List {
    title: String,
    empty: String,
    /// The capability that is missing, and on which path.
    denied: Option<(&'static str, String)>,
    rows: Vec<Row>,
    next: String,
}

impl List {
    /// The title can be empty. `empty` is shown in place of no rows.
    pub(crate) fn new(title: &str, empty: &str) -> Self {
        Self {
            title: title.to_owned(),
            empty: empty.to_owned(),
            denied: None,
            rows: Vec::new(),
            next: String::new(),
        }
    }

    pub(crate) fn rows(mut self, rows: impl IntoIterator<Item = Row>) -> Self {
        self.rows.extend(rows);
        self
    }

    pub(crate) fn denied(mut self, capability: &'static str, path: &str) -> Self {
        self.denied = Some((capability, path.to_owned()));
        self
    }

    /// Sets the address of the next page.
    pub(crate) fn next(mut self, url: &str) -> Self {
        self.next = url.to_owned();
        self
    }
}

/// A row of a list.
pub(crate) struct Row {
    name: String,
    url: String,
    note: String,
    /// Tones with their texts.
    tags: Vec<(&'static str, String)>,
    times: Vec<(&'static str, When)>,
    actions: Vec<Html>,
}

impl Row {
    /// Without an address, the name is no link.
    pub(crate) fn new(name: &str, url: &str) -> Self {
        Self {
            name: name.to_owned(),
            url: url.to_owned(),
            note: String::new(),
            tags: Vec::new(),
            times: Vec::new(),
            actions: Vec::new(),
        }
    }

    pub(crate) fn note(mut self, text: &str) -> Self {
        self.note = text.to_owned();
        self
    }

    /// `tone` is empty, `accent`, `good`, `warn` or `bad`. An empty text adds nothing.
    pub(crate) fn tag(mut self, tone: &'static str, text: &str) -> Self {
        if !text.is_empty() {
            self.tags.push((tone, text.to_owned()));
        }
        self
    }

    pub(crate) fn when(mut self, label: &'static str, time: Option<When>) -> Self {
        self.times.extend(time.map(|time| (label, time)));
        self
    }

    pub(crate) fn action_if(mut self, shown: bool, action: &Action) -> Self {
        if shown {
            self.actions.push(Html::of(action));
        }
        self
    }
}

/// A button that sends `do=ID` and hidden fields to the address of its page. Only for what can be undone or repeated.
#[derive(Template)]
#[template(path = "kit/action.html")]
pub(crate) struct Action {
    id: String,
    label: String,
    form_token: String,
    address: String,
    hidden: Vec<(String, String)>,
}

impl Action {
    pub(crate) fn new(browser: &Browser<'_>, id: &str, label: &str) -> Self {
        Self {
            id: id.to_owned(),
            label: label.to_owned(),
            form_token: browser.form_token(),
            address: browser.here(),
            hidden: Vec::new(),
        }
    }

    pub(crate) fn hidden(mut self, name: &str, value: &str) -> Self {
        self.hidden.push((name.to_owned(), value.to_owned()));
        self
    }
}
