//! Connects the faults of game days to the peer transport.

use holdfast_request::FaultInjector;
use holdfast_transport::QuicTransport;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Messages are answered on the current runtime, because the threads of consensus must not wait for a disk.
pub(crate) fn connect(injector: &Arc<FaultInjector>, transport: &Arc<QuicTransport>) {
    let peers = Arc::clone(transport);
    injector.connect(Box::new(move |to, message, deadline| {
        let peers = Arc::clone(&peers);
        Box::pin(async move { peers.call_control(to, &message, deadline).await.ok() })
    }));
    let (own, runtime) = (Arc::downgrade(injector), Handle::current());
    transport.follow_isolation(
        injector.isolation(),
        Box::new(move |from, message| {
            let own = own.upgrade();
            let answer = runtime.spawn(async move { Some(own?.answer(from, message).await) });
            Box::pin(async { answer.await.ok().flatten().unwrap_or_default() })
        }),
    );
}
