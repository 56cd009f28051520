//! hvac and Vault's Go client behind the agent's API proxy. They run beside the usual workload, with a separate history.

mod driver;
mod judge;
mod load;

pub(crate) use driver::Call;
pub(crate) use judge::{history, judge};
pub(crate) use load::{AgentLoad, programs};
