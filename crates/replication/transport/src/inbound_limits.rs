//! Limits on the work that one peer can give this node at the same time.
//!
//! Work beyond a limit is refused at once instead of queued, and the peer tries again. Each channel has its own
//! limit, so a flood on one does not affect the others.

use crate::contract::{Channel, Refused};
use crate::settings::Settings;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limits for one peer, shared by all its connections.
pub(crate) struct InboundLimits {
    calls: [Arc<Semaphore>; Channel::ALL.len()],
    bytes: Arc<Semaphore>,
    plugin_bytes: Arc<Semaphore>,
    streams: Arc<Semaphore>,
}

/// Admits one message until dropped.
pub(crate) struct MessagePermit {
    _call: OwnedSemaphorePermit,
    _bytes: Option<OwnedSemaphorePermit>,
}

impl InboundLimits {
    pub(crate) fn new(settings: &Settings) -> Self {
        let limit = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        Self {
            calls: std::array::from_fn(|channel| match channel == Channel::Plugin as usize {
                true => limit(settings.inbound_plugin_calls_max),
                false => limit(settings.inbound_calls_max),
            }),
            bytes: limit(settings.inbound_bytes_max),
            plugin_bytes: limit(settings.inbound_bytes_max),
            streams: limit(settings.inbound_streams_max),
        }
    }

    /// Admits one message of `size` bytes.
    pub(crate) fn message(&self, channel: Channel, size: usize) -> Result<MessagePermit, Refused> {
        let bytes = if channel == Channel::Plugin { &self.plugin_bytes } else { &self.bytes };
        let call = self.calls[channel as usize]
            .clone()
            .try_acquire_owned()
            .map_err(|_| Refused::new("too many messages from this node are in progress"))?;
        let bytes = if size <= Settings::SMALL_MESSAGE_BYTES {
            None
        } else {
            let size = u32::try_from(size).map_err(|_| Refused::new("the message is too large"))?;
            let permit = bytes.clone().try_acquire_many_owned(size);
            Some(permit.map_err(|_| Refused::new("messages from this node use too much memory"))?)
        };
        Ok(MessagePermit { _call: call, _bytes: bytes })
    }

    /// Admits one framed stream.
    pub(crate) fn stream(&self) -> Result<OwnedSemaphorePermit, Refused> {
        self.streams
            .clone()
            .try_acquire_owned()
            .map_err(|_| Refused::new("too many streams from this node are open"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_bytes_and_streams_have_separate_limits() {
        let limits = InboundLimits::new(&Settings {
            inbound_calls_max: 2,
            inbound_bytes_max: 100_000,
            inbound_streams_max: 1,
            ..Settings::default()
        });
        let first = limits.message(Channel::Log, 90_000).ok().unwrap();
        assert!(limits.message(Channel::Log, 20_000).is_err(), "bytes");
        let second = limits.message(Channel::Log, 10).ok().unwrap();
        assert!(limits.message(Channel::Log, 10).is_err(), "calls");
        assert!(limits.message(Channel::Heartbeat, 10).is_ok());
        let hanging = [90_000, 10, 10].map(|size| limits.message(Channel::Plugin, size));
        assert!(hanging.iter().all(Result::is_ok));
        drop((first, second));
        assert!(limits.message(Channel::Log, 90_000).is_ok());

        let stream = limits.stream().ok().unwrap();
        assert!(limits.stream().is_err());
        drop(stream);
        assert!(limits.stream().is_ok());
    }
}
