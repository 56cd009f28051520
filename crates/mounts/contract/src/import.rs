//! Imports: how a kind takes over records of another server, with the IDs, keys and times that its routes do not accept.
//!
//! `holdfast migrate` sends neutral descriptions to `sys/migration/import`, which keeps track of what it has imported.

use crate::context::Context;
use crate::refusal::Refusal;
use crate::sys_context::SysContext;
use holdfast_barrier::Calendar;
use holdfast_types::Date;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

/// One type of record that a kind can import. The functions run on the mount, and call no other system.
#[derive(Debug)]
pub struct Import {
    /// A name that is unique within the kind. It is stored, so it must never change.
    pub name: &'static str,
    /// Describes the record with this key; `None` if there is none. The description changes when a client changes the
    /// record, so that a later import does not overwrite that. Only its hash is kept.
    pub state: fn(&mut Context<'_>, &str) -> Result<Option<Json>, Refusal>,
    /// Validates a description, and creates or replaces the record with this key.
    pub put: fn(&mut Context<'_>, &str, &Json) -> Result<(), Refusal>,
    /// Deletes the record, because the source has deleted it. Succeeds if there is none.
    pub remove: fn(&mut Context<'_>, &str) -> Result<(), Refusal>,
}

/// An [`Import`] of a privileged kind.
#[derive(Debug)]
pub struct SysImport {
    pub name: &'static str,
    pub state: fn(&mut SysContext<'_>, &str) -> Result<Option<Json>, Refusal>,
    pub put: fn(&mut SysContext<'_>, &str, &Json) -> Result<(), Refusal>,
    pub remove: fn(&mut SysContext<'_>, &str) -> Result<(), Refusal>,
}

/// Decodes the description that [`Import::put`] gets.
///
/// # Errors
/// Names the field that is wrong, without its value.
pub fn described<T: DeserializeOwned>(data: &Json) -> Result<T, Refusal> {
    serde_path_to_error::deserialize(data).map_err(|error| {
        let text = error.inner().to_string();
        // Other messages of serde repeat the value.
        let what = if text.starts_with("missing field") {
            text.as_str()
        } else {
            "is unknown, or has the wrong type"
        };
        Refusal::field(&error.path().to_string(), what)
    })
}

/// Like [`described`], but converts the dates in members named `*_ms` to cluster time.
pub fn described_with_dates<T: DeserializeOwned>(
    calendar: &Calendar,
    data: &Json,
) -> Result<T, Refusal> {
    fn convert(calendar: &Calendar, value: &mut Json) {
        if let Some(ms @ 1..) = value.as_u64() {
            *value = calendar.time_ms(Date::from_unix_ms(ms)).into();
        }
        for item in value.as_array_mut().into_iter().flatten() {
            convert(calendar, item);
        }
    }
    if calendar.changed_ms() == 0 {
        return described(data);
    }
    let mut data = data.clone();
    let members = data.as_object_mut().into_iter().flatten();
    for (_, value) in members.filter(|(name, _)| name.ends_with("_ms")) {
        convert(calendar, value);
    }
    described(&data)
}
