//! Isolation for game days: the node drops all messages and streams, except the control messages that end it.

use super::QuicTransport;
use super::core::Core;
use crate::contract::{CallError, Channel};
use futures::future::BoxFuture;
use holdfast_types::NodeId;
use std::time::Duration;
use tokio::sync::watch;

/// Begins a control message. No protobuf message begins with a zero.
pub(super) const CONTROL: &[u8] = b"\0control\0";

type ControlHandler = Box<dyn Fn(NodeId, Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

pub(super) struct Isolation {
    is_on: watch::Receiver<bool>,
    pub(super) control: ControlHandler,
}

impl QuicTransport {
    /// Isolates this node whenever `is_on` is true. Only the first call has an effect.
    pub fn follow_isolation(&self, is_on: watch::Receiver<bool>, control: ControlHandler) {
        drop(self.core.isolation.set(Isolation { is_on, control }));
    }

    /// Calls a peer's control handler, even if either node is isolated.
    pub async fn call_control(
        &self,
        to: NodeId,
        body: &[u8],
        deadline: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let body = [CONTROL, body].concat().into();
        let answer = self.call_inner(to, Channel::Forward, body, deadline);
        Ok(answer.await?.into())
    }
}

impl Core {
    pub(super) fn is_isolated(&self) -> bool {
        self.isolation.get().is_some_and(|own| *own.is_on.borrow())
    }

    pub(super) async fn until_isolated_is(&self, wanted: bool) {
        if let Some(own) = self.isolation.get()
            && own.is_on.clone().wait_for(|on| *on == wanted).await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }
}
