//! Declarations of input fields, and their decoded values.

use serde_json::Value as Json;
use std::time::Duration;

/// An input field of a route.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// The name in requests.
    pub name: &'static str,
    /// Older names that requests may use instead. Handlers and policies see only [`Field::name`].
    pub older: &'static [&'static str],
    /// A word that requests may use in place of the number 0.
    pub zero: Option<&'static str>,
    /// The type.
    pub kind: FieldKind,
    /// The part of the request that contains the field.
    pub place: Place,
    /// Whether requests without the field are rejected.
    pub required: bool,
    /// Whether the value may appear in audit records and errors.
    pub sensitivity: Sensitivity,
    /// One sentence for help and OpenAPI.
    pub help: &'static str,
    /// What setting the field does.
    pub support: Support,
    /// Whether a write without this secret removes the stored one. The web UI then asks for it again.
    pub resent: bool,
    /// The values that the web UI offers for an enumeration. The handler checks the value.
    pub choices: &'static [&'static str],
}

/// What Holdfast does with a field of Vault's API. `default` is Vault's default, as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// It has the effect that it has in Vault.
    Enforced,
    /// It cannot matter here. It is stored and read back as written: see [`crate::InertFields`].
    Inert {
        /// What is read back if it was not written.
        default: &'static str,
    },
    /// It would restrict access or a lifetime, or promise something that Holdfast does not do.
    Refused {
        /// The only value that is accepted, besides an empty one. Terraform sends all fields.
        default: &'static str,
    },
}

impl Field {
    /// An optional body or query field with a secret value.
    #[must_use]
    pub const fn new(name: &'static str, kind: FieldKind, help: &'static str) -> Self {
        Self {
            name,
            older: &[],
            zero: None,
            kind,
            place: Place::Input,
            required: false,
            sensitivity: Sensitivity::Sensitive,
            help,
            support: Support::Enforced,
            resent: false,
            choices: &[],
        }
    }

    /// A public field that is [`Support::Inert`]. `why` is a sentence that says why it cannot matter.
    #[must_use]
    pub const fn inert(
        name: &'static str,
        kind: FieldKind,
        default: &'static str,
        why: &'static str,
    ) -> Self {
        let mut field = Self::new(name, kind, why).public();
        field.support = Support::Inert { default };
        field
    }

    /// A field that is [`Support::Refused`]. `why` is a sentence that says what is missing, and what to use instead.
    #[must_use]
    pub const fn refused(
        name: &'static str,
        kind: FieldKind,
        default: &'static str,
        why: &'static str,
    ) -> Self {
        let mut field = Self::new(name, kind, why);
        field.support = Support::Refused { default };
        field
    }

    /// Vault's default of an inert or refused field.
    #[must_use]
    pub fn default(&self) -> Option<Json> {
        match self.support {
            Support::Enforced => None,
            Support::Inert { default } | Support::Refused { default } => {
                serde_json::from_str(default).ok()
            }
        }
    }

    /// Marks the value as not secret.
    #[must_use]
    pub const fn public(mut self) -> Self {
        self.sensitivity = Sensitivity::Public;
        self
    }

    /// Marks a secret that each write must send again: see [`Field::resent`].
    #[must_use]
    pub const fn resent(mut self) -> Self {
        self.resent = true;
        self
    }

    /// Marks an enumeration: see [`Field::choices`].
    #[must_use]
    pub const fn one_of(mut self, choices: &'static [&'static str]) -> Self {
        self.choices = choices;
        self
    }

    /// Also accepts the field under older names.
    #[must_use]
    pub const fn formerly(mut self, names: &'static [&'static str]) -> Self {
        self.older = names;
        self
    }

    /// Also accepts a word in place of the number 0.
    #[must_use]
    pub const fn zero_is(mut self, word: &'static str) -> Self {
        self.zero = Some(word);
        self
    }

    /// Whether the field has this name or had it, without regard to case.
    #[must_use]
    pub fn is_called(&self, name: &str) -> bool {
        let same = |own: &&str| own.eq_ignore_ascii_case(name);
        same(&self.name) || self.older.iter().any(same)
    }

    /// Marks the field as required.
    #[must_use]
    pub const fn required(mut self) -> Self {
        self.required = true;
        self
    }

    /// Reads the field only from the query. For routes with a payload, whose members may have any name.
    #[must_use]
    pub const fn in_query(mut self) -> Self {
        self.place = Place::Query;
        self
    }

    /// Reads the field from the `Authorization` header, for protocols that require it.
    #[must_use]
    pub const fn in_authorization(mut self) -> Self {
        self.place = Place::Authorization;
        self
    }

    /// Reads the field from the path: the route's pattern has a parameter with the same name.
    #[must_use]
    pub const fn in_path(mut self) -> Self {
        self.place = Place::Path;
        self
    }
}

/// Joins two lists of fields, such as a route's own and shared ones.
///
/// # Panics
/// At compile time, when the length of the result is not the sum.
#[must_use]
pub const fn join<const A: usize, const B: usize, const SUM: usize>(
    first: [Field; A],
    second: [Field; B],
) -> [Field; SUM] {
    assert!(A + B == SUM && A > 0, "the lengths must add up");
    let mut joined = [first[0]; SUM];
    let mut at = 0;
    while at < SUM {
        joined[at] = if at < A { first[at] } else { second[at - A] };
        at += 1;
    }
    joined
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// A string. Numbers and booleans are converted.
    Text,
    /// A name without regard to case, such as a policy name. It is trimmed and converted to lower case before policies
    /// are checked.
    Name,
    /// A whole number. Strings with digits are converted.
    Integer,
    /// A boolean. Strings such as `true` and the numbers 0 and 1 are converted.
    Boolean,
    /// A number of seconds, or a string with units.
    Duration,
    /// A list of strings, or a string with commas.
    TextList,
    /// A list of strings that may contain commas. A single string is a list with one entry.
    StatementList,
    /// A list of names, in the same forms as `TextList`.
    NameList,
    /// A list of whole numbers, a single number, or a string with commas.
    IntegerList,
    /// An object with string values.
    TextMap,
    /// Any object.
    Object,
    /// Any JSON value.
    Any,
}

impl FieldKind {
    /// The name of the type in error messages.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Text | Self::Name => "a string",
            Self::Integer => "a whole number",
            Self::Boolean => "a boolean",
            Self::Duration => "a duration in seconds or with a unit",
            Self::TextList | Self::StatementList | Self::NameList => "a list of strings",
            Self::IntegerList => "a list of whole numbers",
            Self::TextMap => "an object with string values",
            Self::Object => "an object",
            Self::Any => "a JSON value",
        }
    }
}

/// The part of a request that contains a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The path parameter with the same name.
    Path,
    /// The body, or the query if the body does not contain the field.
    Input,
    /// Only the query.
    Query,
    /// The `Authorization` header.
    Authorization,
}

/// Whether a value is secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sensitivity {
    /// May appear in audit records and errors.
    Public,
    /// May appear only as a keyed hash.
    Sensitive,
}

/// The decoded value of a field.
///
/// Has no `Debug`, because it may be secret.
#[derive(Clone)]
pub enum Value {
    /// [`FieldKind::Text`] and [`FieldKind::Name`].
    Text(String),
    /// [`FieldKind::Integer`].
    Integer(i64),
    /// [`FieldKind::Boolean`].
    Boolean(bool),
    /// [`FieldKind::Duration`].
    Duration(Duration),
    /// [`FieldKind::TextList`], [`FieldKind::StatementList`] and [`FieldKind::NameList`].
    TextList(Vec<String>),
    /// [`FieldKind::IntegerList`].
    IntegerList(Vec<i64>),
    /// [`FieldKind::TextMap`], in the client's order.
    TextMap(Vec<(String, String)>),
    /// [`FieldKind::Object`] and [`FieldKind::Any`].
    Json(Json),
}

impl Value {
    /// The value as JSON. Equal values have equal JSON, whatever notation the client used.
    #[must_use]
    pub fn to_json(&self) -> Json {
        match self {
            Self::Text(text) => Json::from(text.as_str()),
            Self::Integer(number) => Json::from(*number),
            Self::Boolean(flag) => Json::from(*flag),
            Self::Duration(duration) => Json::from(duration.as_secs_f64().to_string()),
            Self::TextList(list) => Json::from(list.clone()),
            Self::IntegerList(list) => Json::from(list.clone()),
            Self::TextMap(pairs) => {
                pairs.iter().map(|(key, value)| (key.clone(), Json::from(value.as_str()))).collect()
            }
            Self::Json(json) => json.clone(),
        }
    }
}
