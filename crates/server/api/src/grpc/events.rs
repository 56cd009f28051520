//! Changes of secrets as a stream.

use super::call::{Call, execute, malformed, split};
use super::failure::status_of;
use super::relay::{Messages, relay};
use crate::dispatch::Dispatch;
use futures::stream;
use holdfast_contract::{Event, News, Notice, Operation};
use holdfast_core::index;
use holdfast_proto::v1::subscribe_response::News as Sent;
use holdfast_proto::v1::{Change, Compacted, SubscribeRequest, SubscribeResponse, events_server};
use std::sync::Arc;
use tonic::{Request, Response, Status};

pub(super) struct Events(pub(super) Arc<Dispatch>);

#[tonic::async_trait]
impl events_server::Events for Events {
    type SubscribeStream = Messages<SubscribeResponse>;

    async fn subscribe(
        &self,
        request: Request<SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let (mut caller, wanted) = split(request);
        let path = format!("sys/events/subscribe/{}", wanted.r#type);
        let mut call = Call::new(Operation::Read, path).query("json", "true");
        let after = wanted.index.parse().map_or(wanted.index, index::encode);
        for (name, value) in [("path", wanted.path), ("index", after)] {
            if !value.is_empty() {
                call = call.query(name, value);
            }
        }
        for namespace in wanted.namespaces {
            call = call.query("namespaces", namespace);
        }
        let reply = execute(&self.0, &caller, call).await?.reply()?;
        let notices = reply.notices.ok_or_else(malformed)?;
        let permit = caller.origin.subscribe().map_err(|why| status_of(&why))?;
        let state = (notices, (caller.origin.connection.in_use(), permit));
        let messages = stream::unfold(state, |(mut notices, connection)| async move {
            let next = notices.next().await.map_err(|refusal| status_of(&refusal));
            Some((next.map(message), (notices, connection)))
        });
        // Subscriptions have limits of their own.
        caller.origin.place = None;
        Ok(Response::new(relay(Box::pin(messages), caller.origin)))
    }
}

fn message(notice: Notice) -> SubscribeResponse {
    SubscribeResponse {
        index: notice.index,
        news: match notice.news {
            News::Event(event) => Some(Sent::Change(change(&event))),
            News::Compacted => Some(Sent::Compacted(Compacted {})),
            News::Nothing => None,
        },
    }
}

fn change(event: &Event) -> Change {
    let metadata = event.change.metadata.iter();
    Change {
        id: event.id.clone(),
        r#type: event.event_type.clone(),
        namespace: event.namespace.clone(),
        path: event.change.data_path.clone(),
        operation: event.change.operation.to_owned(),
        time: event.time.clone(),
        metadata: metadata.map(|(name, value)| ((*name).to_owned(), value.clone())).collect(),
    }
}
