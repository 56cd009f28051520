//! The commands for a cluster that forms itself: `holdfast cluster prepare` and `fetch-ca`.

mod fetch_ca;
mod prepare;
mod templates;

pub(crate) use fetch_ca::FetchCa;
pub(crate) use prepare::Prepare;

use crate::failure::Failure;
use holdfast_bootstrap::FolderError;
use holdfast_types::Date;
use std::time::SystemTime;

impl From<FolderError> for Failure {
    fn from(error: FolderError) -> Self {
        Self::local(error.to_string())
    }
}

fn now() -> Date {
    Date::from_unix_s(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs())
}
