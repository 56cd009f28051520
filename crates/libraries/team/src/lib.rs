//! A team's tasks that take several calls of the API. The CLI and the web UI share them.
//!
//! Every call has the caller's token, and makes ordinary objects. There is no second access model.
//! A task that was interrupted can be run again.

mod api;
pub mod app;
mod invitation;
mod leak_plan;
mod offboarding;
mod people;

pub use api::{ApiCall, TeamApi};
pub use invitation::{InvitationLink, InvitationRequest, Invited, invite};
pub use leak_plan::{LeakPlan, OPEN_INCIDENTS, REACH, revoke_tokens};
pub use offboarding::{ExposedSecret, Offboarded, Offboarding};
pub use people::{Among, find_entity, login_name, set_member};
