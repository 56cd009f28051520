//! Policies: parsing, matching and storage.

mod builtin;
mod capability;
mod constraints;
mod control_group;
mod format;
mod grammar;
mod index;
mod key_filter;
mod lint;
mod name;
pub(crate) mod password;
mod pattern;
mod store;

pub use builtin::DEFAULT_POLICY;
pub use capability::{Capability, CapabilitySet};
pub use constraints::{Inputs, Missing};
pub use control_group::{ControlGroup, Factor};
pub use format::format;
pub use grammar::{Policy, PolicyError, Rule, VariableRule, parse};
pub use lint::{Finding, KV2_ROUTES, lint, lint_kv2};
pub use name::PolicyName;
pub use pattern::{Pattern, PatternError};
pub use store::{PolicyVersion, StoredPolicy, delete, expire, list, load, page, store};

pub(crate) use builtin::WRAPPING_RULES;
pub(crate) use constraints::Constraints;
pub(crate) use grammar::{fold, parse_moment_ms};
pub(crate) use key_filter::check as check_key_filters;
pub(crate) use lint::lint_literals;
pub(crate) use pattern::Rank;
pub(crate) use store::{load_all, write_default};
