//! A JSON record of Vault. A conversion takes its fields, and those that remain are reported.

use crate::Error;
use crate::item::Out;
use serde_json::{Map, Value as Json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// How Go writes a time that is not set.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

/// The fields that have not been taken. Has no `Debug`, because they are secret.
///
/// A field that is missing or null counts as Go's zero value. A field of another type is an [`Error::Record`].
#[derive(Default)]
pub(crate) struct Record(Map<String, Json>);

impl Record {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let fields = serde_json::from_slice(bytes).map(Self);
        fields.map_err(|_| Error::Record("it is not a JSON object".to_owned()))
    }

    pub(crate) fn of(value: Json) -> Result<Self, Error> {
        match value {
            Json::Object(fields) => Ok(Self(fields)),
            Json::Null => Ok(Self::default()),
            _ => Err(Error::Record("it is not a JSON object".to_owned())),
        }
    }

    /// The field as it is; null if it is missing.
    pub(crate) fn take(&mut self, name: &str) -> Json {
        self.0.shift_remove(name).unwrap_or_default()
    }

    /// Takes fields that users do not miss, such as the version of the record's format.
    pub(crate) fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.take(name);
        }
    }

    pub(crate) fn get<T: serde::de::DeserializeOwned + Default>(
        &mut self,
        name: &str,
    ) -> Result<T, Error> {
        match self.take(name) {
            Json::Null => Ok(T::default()),
            value => serde_json::from_value(value).map_err(|_| wrong_type(name)),
        }
    }

    pub(crate) fn text(&mut self, name: &str) -> Result<String, Error> {
        self.get(name)
    }

    pub(crate) fn nested(&mut self, name: &str) -> Result<Self, Error> {
        Self::of(self.take(name)).map_err(|_| wrong_type(name))
    }

    /// A `time.Duration`, which Go writes in nanoseconds, in seconds. A fraction is rounded up, as 0 can mean no limit.
    pub(crate) fn seconds(&mut self, name: &str) -> Result<u64, Error> {
        Ok(self.get::<u64>(name)?.div_ceil(1_000_000_000))
    }

    /// A `time.Time` in milliseconds since the Unix epoch; 0 if it is not set.
    pub(crate) fn time_ms(&mut self, name: &str) -> Result<u64, Error> {
        let text = self.text(name)?;
        if text.is_empty() {
            return Ok(0);
        }
        let time = OffsetDateTime::parse(&text, &Rfc3339).map_err(|_| wrong_type(name))?;
        Ok(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
    }

    /// Moves fields into the body of a write, except those that are missing or null. Each is `name` or `stored:written`,
    /// and ends with `/ns` if it is a `time.Duration` that the route takes in seconds.
    pub(crate) fn copy(&mut self, body: &mut Json, names: &[&str]) -> Result<(), Error> {
        for entry in names {
            let names = entry.strip_suffix("/ns");
            let is_duration = names.is_some();
            let names = names.unwrap_or(entry);
            let (stored, written) = names.split_once(':').unwrap_or((names, names));
            if self.0.get(stored).is_none_or(Json::is_null) {
                self.take(stored);
            } else if is_duration {
                body[written] = Json::from(self.seconds(stored)?);
            } else {
                body[written] = self.take(stored);
            }
        }
        Ok(())
    }

    /// Ends a record that grants access. A remaining field that is set may be a restriction, so the record must not move.
    pub(crate) fn finish(self) -> Result<(), Error> {
        let rest = self.rest();
        if rest.is_empty() {
            return Ok(());
        }
        Err(Error::Record(format!(
            "Holdfast cannot enforce {}, so the record stays behind",
            rest.join(", ")
        )))
    }

    /// Ends a record that moves without its remaining fields. Those that are set are reported.
    pub(crate) fn report_rest(self, what: &str, out: &mut Out<'_>) {
        for name in self.rest() {
            out.omit(&format!("{what}: field {name}"), "Holdfast has no such setting");
        }
    }

    fn rest(&self) -> Vec<&str> {
        self.0.iter().filter(|(_, value)| !is_zero(value)).map(|(name, _)| name.as_str()).collect()
    }
}

/// Whether a value is Go's zero value, or a struct of such.
pub(crate) fn is_zero(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(value) => !value,
        Json::Number(number) => number.as_i64() == Some(0),
        Json::String(text) => text.is_empty() || text == NO_TIME,
        Json::Array(items) => items.is_empty(),
        Json::Object(fields) => fields.values().all(is_zero),
    }
}

fn wrong_type(name: &str) -> Error {
    Error::Record(format!("its field {name} has an unexpected type"))
}
