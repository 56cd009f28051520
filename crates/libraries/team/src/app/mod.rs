//! An application: a folder of KV secrets, one for each environment, with its policies, groups and roles.
//!
//! The developers' policy begins with the [`AppSpec`] that made it. From that, a later run makes the earlier
//! objects again, and so knows which of them somebody has changed. It replaces none of those.

mod creation;
mod objects;
mod spec;

pub use creation::create;
pub use objects::{AppObject, Role};
pub use spec::{AppInput, AppSpec, InvalidInput};

/// What a run does with one object, on a server or in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Created,
    Updated,
    Unchanged,
    /// Somebody has changed it, and this run needs no change of it.
    Kept,
    /// It is somebody else's, or somebody has changed it and this run would replace it.
    Conflict,
}

impl Outcome {
    /// Decides about an object that exists. `is_found` tells whether it equals a generated one.
    pub fn of_existing<T: PartialEq>(
        wanted: &T,
        earlier: Option<&T>,
        is_found: impl Fn(&T) -> bool,
    ) -> Self {
        match earlier {
            _ if is_found(wanted) => Self::Unchanged,
            Some(earlier) if earlier == wanted => Self::Kept,
            Some(earlier) if is_found(earlier) => Self::Updated,
            _ => Self::Conflict,
        }
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Unchanged => "unchanged",
            Self::Kept => "kept with its changes",
            Self::Conflict => "conflict",
        }
    }
}

/// The error for the outcomes that are conflicts, if there are any.
#[must_use]
pub fn conflicts(outcomes: &[(String, Outcome)]) -> Option<String> {
    let conflicts = outcomes.iter().filter(|(_, outcome)| *outcome == Outcome::Conflict);
    let names: Vec<&str> = conflicts.map(|(name, _)| name.as_str()).collect();
    (!names.is_empty()).then(|| format!(
        "nothing was changed, because these exist with other content: {}. Delete them, or choose another name",
        names.join(", ")
    ))
}
