//! A connection to a database that fails after too much data. The drivers buffer whole responses, and a tenant chooses
//! the statements and the server.

use super::CONNECT_TIMEOUT;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::time::timeout;

/// Maximum number of bytes that a database may send per connection, which serves one operation.
pub(super) const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(super) struct Limited {
    socket: Box<dyn Socket>,
    received: usize,
}

impl Limited {
    /// Connects to the first address that accepts.
    pub(super) async fn tcp(addresses: &[SocketAddr]) -> io::Result<Self> {
        let socket = timeout(CONNECT_TIMEOUT, crate::tcp::connect(addresses)).await??;
        socket.set_nodelay(true).map(|()| Self::new(socket))
    }

    pub(super) async fn unix(path: &Path) -> io::Result<Self> {
        UnixStream::connect(path).await.map(Self::new)
    }

    fn new(socket: impl Socket + 'static) -> Self {
        Self { socket: Box::new(socket), received: 0 }
    }
}

impl AsyncRead for Limited {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.received > RESPONSE_BYTES_MAX {
            let text = "the database sent more than 4 MiB; use statements that return less";
            return Poll::Ready(Err(io::Error::other(text)));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        self.received += buffer.filled().len() - before;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Limited {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
