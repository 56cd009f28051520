//! Forms.

use super::{Command, Html, Stamps};
use crate::api::Failure;
use crate::browser::{Browser, Form};
use askama::Template;

/// The field into which the user types a name, to confirm what cannot be undone.
const CONFIRM: &str = "confirm";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Widget {
    Line,
    Lines,
    Check,
    Choice,
    File,
}

/// A field of a form. Has no `Debug`, because its value can be secret.
#[derive(Clone, Template)]
#[template(path = "kit/input.html")]
pub(crate) struct Input {
    widget: Widget,
    id: String,
    name: String,
    label: String,
    value: String,
    help: String,
    placeholder: String,
    error: String,
    /// Values with their labels.
    options: Vec<(String, String)>,
    rows: u8,
    is_secret: bool,
    is_required: bool,
}

impl Input {
    fn new(widget: Widget, name: &str, label: &str) -> Self {
        Self {
            widget,
            id: String::new(),
            name: name.to_owned(),
            label: label.to_owned(),
            value: String::new(),
            help: String::new(),
            placeholder: String::new(),
            error: String::new(),
            options: Vec::new(),
            rows: 0,
            is_secret: false,
            is_required: false,
        }
    }

    pub(crate) fn text(name: &str, label: &str) -> Self {
        Self::new(Widget::Line, name, label)
    }

    /// Several lines. Browsers send line ends as CRLF.
    pub(crate) fn area(name: &str, label: &str, rows: u8) -> Self {
        Self { rows, ..Self::new(Widget::Lines, name, label) }
    }

    /// Is sent as `true`, or not at all.
    pub(crate) fn check(name: &str, label: &str, checked: bool) -> Self {
        Self::new(Widget::Check, name, label).value(if checked { "true" } else { "" })
    }

    /// One of several values, each with its label.
    pub(crate) fn choice<S: AsRef<str>>(name: &str, label: &str, options: &[(S, S)]) -> Self {
        let owned =
            |(value, label): &(S, S)| (value.as_ref().to_owned(), label.as_ref().to_owned());
        Self {
            options: options.iter().map(owned).collect(),
            ..Self::new(Widget::Choice, name, label)
        }
    }

    /// A file for [`crate::api::Ask::upload`]. A form has at most one.
    pub(crate) fn file(name: &str, label: &str) -> Self {
        Self::new(Widget::File, name, label).required()
    }

    /// Adapts the widget to the value: a line would drop line ends, and a list would send another entry.
    pub(crate) fn value(mut self, value: &str) -> Self {
        if self.widget == Widget::Line && value.contains(['\r', '\n']) {
            (self.widget, self.rows) = (Widget::Lines, 2);
        }
        if self.widget == Widget::Choice && self.options.iter().all(|(known, _)| known != value) {
            self.options.push((value.to_owned(), value.to_owned()));
        }
        self.value = value.to_owned();
        self
    }

    pub(crate) fn help(mut self, text: &str) -> Self {
        self.help = text.to_owned();
        self
    }

    pub(crate) fn placeholder(mut self, text: &str) -> Self {
        self.placeholder = text.to_owned();
        self
    }

    /// Values that the browser offers while the user types a line.
    pub(crate) fn suggest<S: AsRef<str>>(mut self, values: &[S]) -> Self {
        let option = |value: &S| (value.as_ref().to_owned(), String::new());
        self.options = values.iter().map(option).collect();
        self
    }

    /// What is typed is not sent back to the browser. A single line is masked.
    pub(crate) const fn secret(mut self) -> Self {
        self.is_secret = true;
        self
    }

    pub(crate) const fn required(mut self) -> Self {
        self.is_required = true;
        self
    }

    fn is_chosen(&self, value: &str) -> bool {
        self.value == value
    }
}

/// A form in a card. It is sent to the address of its page, with its ID in the field `do`.
#[derive(Template)]
#[template(path = "kit/editor.html")]
pub(crate) struct Editor<'a> {
    id: String,
    button: String,
    form_token: String,
    stamps: Stamps,
    address: String,
    /// What the user has sent with this form.
    sent: Option<&'a Form>,
    title: String,
    intro: String,
    hidden: Vec<(String, String)>,
    inputs: Vec<Input>,
    folded: Vec<Input>,
    /// Further buttons, as the value of the field `also` and the label.
    others: Vec<(String, String)>,
    /// Errors that belong to no field.
    errors: Vec<String>,
    command: Option<Html>,
    is_closed: bool,
    is_dangerous: bool,
}

impl<'a> Editor<'a> {
    pub(crate) fn new(browser: &'a Browser<'_>, id: &str, button: &str) -> Self {
        Self {
            id: id.to_owned(),
            button: button.to_owned(),
            form_token: browser.form_token(),
            stamps: browser.form.stamps,
            address: browser.here(),
            sent: (browser.action() == id).then_some(&browser.form),
            title: String::new(),
            intro: String::new(),
            hidden: Vec::new(),
            inputs: Vec::new(),
            folded: Vec::new(),
            others: Vec::new(),
            errors: Vec::new(),
            command: None,
            is_closed: false,
            is_dangerous: false,
        }
    }

    pub(crate) fn title(mut self, text: &str) -> Self {
        self.title = text.to_owned();
        self
    }

    pub(crate) fn intro(mut self, text: &str) -> Self {
        self.intro = text.to_owned();
        self
    }

    /// Shows only the title until the user opens the form.
    pub(crate) const fn closed(mut self) -> Self {
        self.is_closed = true;
        self
    }

    /// A form that is shown again keeps the value that it was sent with, such as the version for check-and-set.
    pub(crate) fn hidden(mut self, name: &str, value: &str) -> Self {
        let sent = self.sent.filter(|sent| sent.has(name));
        let value = sent.map_or(value, |sent| sent.get(name));
        self.hidden.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Notes the stored text of a field, for [`super::edited`].
    pub(crate) fn tracks(self, name: &str, stored: &str) -> Self {
        let stamp = self.stamps.of(name, stored);
        self.hidden(&format!("was.{name}"), &stamp)
    }

    pub(crate) fn input(mut self, input: Input) -> Self {
        let input = self.filled(input);
        self.inputs.push(input);
        self
    }

    /// Adds a field below "More options".
    pub(crate) fn folded(mut self, input: Input) -> Self {
        let input = self.filled(input);
        self.folded.push(input);
        self
    }

    /// Adds a second button, which sends `also=VALUE` with the form.
    pub(crate) fn also(mut self, value: &str, label: &str) -> Self {
        self.others.push((value.to_owned(), label.to_owned()));
        self
    }

    /// Asks for a name to be typed, which the handler checks with [`confirmed`].
    pub(crate) fn confirm(mut self, name: &str) -> Self {
        self.is_dangerous = true;
        let label = format!("Type “{name}” to confirm");
        self.input(Input::text(CONFIRM, &label).required())
    }

    pub(crate) fn command(mut self, command: &Command) -> Self {
        self.command = Some(Html::of(command));
        self
    }

    /// The same, with a button that shows the command for what the user has typed. The handler then changes nothing.
    pub(crate) fn previewed(self, command: &Command) -> Self {
        self.command(command).also("command", "Update the command")
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Shows errors at their fields, if this is the form that was sent. Call it after the fields are added.
    pub(crate) fn failed(mut self, failure: Option<&Failure>) -> Self {
        let Some(failure) = failure.filter(|_| self.sent.is_some()) else {
            return self;
        };
        if failure.errors.is_empty() {
            self.errors.push(failure.text());
        }
        for error in &failure.errors {
            let about = error.strip_prefix("field \"").and_then(|rest| rest.split_once("\": "));
            let mut inputs = self.inputs.iter_mut().chain(&mut self.folded);
            let found = about.and_then(|(name, text)| {
                let input = inputs.find(|input| name.split('.').any(|part| part == input.name))?;
                Some((input, text))
            });
            match found {
                Some((input, text)) => input.error = text.to_owned(),
                None => self.errors.push(error.clone()),
            }
        }
        self
    }

    fn filled(&self, mut input: Input) -> Input {
        input.id = format!("{}-{}", self.id, input.name);
        if let Some(sent) = self.sent.filter(|_| !input.is_secret) {
            let value = sent.get(&input.name);
            input = input.value(value);
        }
        input
    }

    /// The fields that are not folded. A file is last, so that the server knows the others before it arrives.
    fn shown(&self) -> Vec<Html> {
        let mut inputs: Vec<&Input> = self.inputs.iter().collect();
        inputs.sort_by_key(|input| input.widget == Widget::File);
        inputs.into_iter().map(Html::of).collect()
    }

    fn more(&self) -> Vec<Html> {
        self.folded.iter().map(Html::of).collect()
    }

    fn has_file(&self) -> bool {
        self.inputs.iter().any(|input| input.widget == Widget::File)
    }

    fn has_folded_error(&self) -> bool {
        self.folded.iter().any(|input| !input.error.is_empty())
    }

    fn has_field_error(&self) -> bool {
        self.has_folded_error() || self.inputs.iter().any(|input| !input.error.is_empty())
    }
}

/// Checks that the user has typed the name that [`Editor::confirm`] asked for.
pub(crate) fn confirmed(browser: &Browser<'_>, name: &str) -> Result<(), Failure> {
    if browser.form.has(CONFIRM) && browser.form.trimmed(CONFIRM) == name.trim() {
        return Ok(());
    }
    let text = format!("is not “{name}”, so nothing was changed");
    Err(Failure::field(CONFIRM, &text))
}

/// The lines of a field that are not empty, without spaces around them.
pub(crate) fn lines(text: &str) -> Vec<&str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).collect()
}
