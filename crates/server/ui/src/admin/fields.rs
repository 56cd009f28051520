//! Forms whose fields go to the API under the same names. One table gives the inputs, the body and the command.

use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Command, Editor, Input};
use serde_json::{Map, Value as Json};

#[derive(Clone, Copy)]
enum Widget {
    Line,
    Secret,
    Lines,
    Check,
    Choice(&'static [(&'static str, &'static str)]),
}

#[derive(Clone, Copy)]
pub(super) struct Field {
    name: &'static str,
    label: &'static str,
    help: &'static str,
    value: &'static str,
    widget: Widget,
    is_required: bool,
    is_folded: bool,
}

/// An optional line of text.
pub(super) const fn field(name: &'static str, label: &'static str) -> Field {
    Field {
        name,
        label,
        help: "",
        value: "",
        widget: Widget::Line,
        is_required: false,
        is_folded: false,
    }
}

impl Field {
    pub(super) const fn help(mut self, text: &'static str) -> Self {
        self.help = text;
        self
    }

    pub(super) const fn value(mut self, value: &'static str) -> Self {
        self.value = value;
        self
    }

    pub(super) const fn required(mut self) -> Self {
        self.is_required = true;
        self
    }

    pub(super) const fn folded(mut self) -> Self {
        self.is_folded = true;
        self
    }

    pub(super) const fn secret(mut self) -> Self {
        self.widget = Widget::Secret;
        self
    }

    pub(super) const fn lines(mut self) -> Self {
        self.widget = Widget::Lines;
        self
    }

    pub(super) const fn check(mut self) -> Self {
        self.widget = Widget::Check;
        self
    }

    pub(super) const fn choice(mut self, options: &'static [(&'static str, &'static str)]) -> Self {
        self.widget = Widget::Choice(options);
        self
    }

    fn input(&self) -> Input {
        let input = match self.widget {
            Widget::Line => Input::text(self.name, self.label),
            Widget::Secret => Input::text(self.name, self.label).secret(),
            Widget::Lines => Input::area(self.name, self.label, 6),
            Widget::Check => Input::check(self.name, self.label, false),
            Widget::Choice(options) => Input::choice(self.name, self.label, options),
        };
        let mut input = input.help(self.help);
        if !self.value.is_empty() {
            input = input.value(self.value);
        }
        if self.is_required { input.required() } else { input }
    }
}

/// Adds the fields to a form, with the command that writes them to a path.
pub(super) fn add<'a>(
    mut editor: Editor<'a>,
    client: Client<'_>,
    path: &str,
    fields: &[Field],
) -> Editor<'a> {
    let is_given = |field: &&Field| field.is_required || !field.value.is_empty();
    let words = if fields.iter().any(|field| is_given(&field)) { "write" } else { "write --force" };
    let mut command = Command::new(client.namespace, words).path(path);
    for field in fields.iter().filter(is_given) {
        command = match (field.widget, field.value) {
            (Widget::Secret | Widget::Lines, _) => command.secret(field.name),
            (_, "") => command.pair(field.name, &field.name.to_uppercase()),
            (_, value) => command.pair(field.name, value),
        };
    }
    for field in fields {
        editor = if field.is_folded {
            editor.folded(field.input())
        } else {
            editor.input(field.input())
        };
    }
    editor.command(&command)
}

/// The fields that the user has filled in. Empty ones are left out, so that the API's defaults apply.
pub(super) fn body(browser: &Browser<'_>, fields: &[Field]) -> Json {
    let mut body = Map::new();
    for field in fields {
        let value = match field.widget {
            Widget::Secret => browser.form.get(field.name),
            _ => browser.form.trimmed(field.name),
        };
        if !value.is_empty() {
            body.insert(field.name.to_owned(), value.replace("\r\n", "\n").into());
        }
    }
    Json::Object(body)
}

/// A field that becomes one component of a path. With a slash, the request would reach another route.
pub(super) fn component<'a>(browser: &'a Browser<'_>, name: &str) -> Result<&'a str, Failure> {
    match browser.form.trimmed(name) {
        "" => Err(Failure::field(name, "is required")),
        value if value.contains('/') => Err(Failure::field(name, "must not contain a slash")),
        value => Ok(value),
    }
}
