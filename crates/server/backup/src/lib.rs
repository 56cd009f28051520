//! Snapshots, their schedules, continuous backup, and restores of the whole state.
//!
//! This crate decides what is saved when and where. The file formats are in `holdfast-barrier`, and the clients of object
//! stores in `holdfast-connectors`. The restore of a single mount is in `holdfast-request`, which manages mounts.

pub mod continuous;
pub mod destination;
pub mod download;
mod files;
pub mod restore;
pub mod routes;
pub mod schedule;
pub mod snapshots;
mod uploads;
