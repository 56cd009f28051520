//! The members of a cluster: invitations, joining, autopilot, health, the cluster CA, and the settings and clock that all share.
//!
//! This crate decides who is a member. `holdfast-consensus` makes the change in Raft, and `holdfast-node` has the side of the
//! machine that joins.

mod autopilot;
pub mod ca;
pub mod carry_over;
pub mod clock;
mod invitations;
pub mod members;
pub mod own_state;
mod plans;
pub mod raft_status;
pub mod routes;
pub mod self_joining;
pub mod settings;
pub mod status;
