//! Keeps automatic logins from locking their own user out.

use crate::client::Client;
use crate::error::CallError;
use crate::lock;
use crate::sdk_error::SdkError;
use serde_json::Value as Json;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// The pauses after each refusal. By default, five failures lock a user out, unless 15 minutes lie between two of them.
const PAUSES: [Duration; 3] =
    [Duration::from_secs(10), Duration::from_mins(2), Duration::from_mins(16)];

/// The last password or secret ID that the server has refused.
#[derive(Default)]
pub(crate) struct RefusedLogin {
    hasher: RandomState,
    last: Mutex<Option<LoginRefusal>>,
}

struct LoginRefusal {
    request: u64,
    repetitions: usize,
    next: Instant,
    error: SdkError,
}

impl Client {
    /// A client that sends a refused password or secret ID again only after 10 seconds, 2 minutes, and then every 16 minutes.
    /// Until then, [`Self::authenticate`] repeats the error. A changed one is sent at once. [`Self::login`] implies this.
    #[must_use]
    pub fn with_lockout_protection(&self) -> Self {
        Self { refused_login: Some(Arc::default()), ..self.clone() }
    }
}

impl RefusedLogin {
    pub(crate) async fn guard(
        &self,
        path: &str,
        body: &Json,
        login: impl Future<Output = Result<Json, SdkError>>,
    ) -> Result<Json, SdkError> {
        let request = self.hasher.hash_one((path, body));
        let mut repetitions = 0;
        if let Some(last) = lock(&self.last).as_ref().filter(|last| last.request == request) {
            if let Some(left) = last.next.checked_duration_since(Instant::now()) {
                let text = format!(
                    "to avoid a lockout, the same credential is not sent for {} s",
                    left.as_secs()
                );
                return Err(last.error.clone().about(text));
            }
            repetitions = (last.repetitions + 1).min(PAUSES.len() - 1);
        }
        let result = login.await;
        let can_lock = body.get("password").or(body.get("secret_id")).is_some();
        match &result {
            Ok(_) => *lock(&self.last) = None,
            Err(error)
                if can_lock && error.downcast_ref().and_then(CallError::status) == Some(400) =>
            {
                // A clone would keep the caller from taking the cause out.
                let error = SdkError::new(error.kind(), error.to_string());
                *lock(&self.last) = Some(LoginRefusal {
                    request,
                    repetitions,
                    next: Instant::now() + PAUSES[repetitions],
                    error,
                });
            }
            Err(_) => {}
        }
        result
    }
}
