//! A team's tasks that take several calls of the API. The CLI and the web UI share them.
//!
//! Every call has the caller's token, and makes ordinary objects. There is no second access model.
//! A task that was interrupted can be run again.

mod api;
pub mod app;
mod denial;
mod invitation;
mod leak_plan;
mod offboarding;
mod people;
mod sessions;

pub use api::{ApiCall, TeamApi};
pub use denial::{elevation_request, missing_capability, requestable_roles};
pub use invitation::{
    InvitationLink, InvitationRequest, Invited, PASSWORD_TOO_SHORT, invite, invited_name,
    is_too_short,
};
pub use leak_plan::{LeakPlan, OPEN_INCIDENTS, REACH, revoke_tokens};
pub use offboarding::{ExposedSecret, Offboarded, Offboarding};
pub use people::{Among, find_entity, login_name, set_member};
pub use sessions::leave_group;
