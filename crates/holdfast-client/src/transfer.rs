//! Bodies that can be larger than memory: snapshots.

use crate::client::Client;
use crate::envelope::Response;
use crate::error::CallError;
use crate::failover::RetryPlan;
use crate::request::{Replay, Request};
use crate::send::{accept, headers, parse, read, url};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::fs::File;
use std::io::{self, Seek};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::mpsc;

const PART_BYTES: usize = 256 * 1024;
/// Parts of a file that are read in advance.
const PARTS_WAITING: usize = 4;

/// A response that is read in parts.
pub struct Download {
    answer: reqwest::Response,
    address: String,
}

impl Download {
    /// The next part; `None` at the end of a complete response.
    ///
    /// # Errors
    /// When the response breaks off.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        let part = self.answer.chunk().await;
        part.map_err(|source| CallError::NoAnswer {
            address: self.address.clone(),
            source: source.without_url(),
        })
    }
}

/// A file as the body of a request.
pub struct FileBody {
    parts: mpsc::Receiver<io::Result<Bytes>>,
    left: u64,
}

/// Clones of a file share their position, and the reader of a refused upload may still run during the next one.
fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    #[cfg(unix)]
    return std::os::unix::fs::FileExt::read_at(file, buffer, offset);
    #[cfg(windows)]
    return std::os::windows::fs::FileExt::seek_read(file, buffer, offset);
}

impl FileBody {
    /// A body with the whole content of a file. `sent` is called with the number of bytes read so far.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn new(mut file: File, mut sent: impl FnMut(u64) + Send + 'static) -> io::Result<Self> {
        // This fails for a pipe, whose length is unknown.
        file.rewind()?;
        let left = file.metadata()?.len();
        let (sender, parts) = mpsc::channel(PARTS_WAITING);
        tokio::task::spawn_blocking(move || {
            let mut total = 0;
            loop {
                let mut part = vec![0; PART_BYTES];
                let part = read_at(&file, &mut part, total).map(|length| {
                    part.truncate(length);
                    Bytes::from(part)
                });
                let length = match &part {
                    Ok(part) if part.is_empty() => return,
                    Ok(part) => part.len(),
                    Err(_) => 0,
                };
                // After an error, or when the request has ended.
                if sender.blocking_send(part).is_err() || length == 0 {
                    return;
                }
                total += length as u64;
                sent(total);
            }
        });
        Ok(Self { parts, left })
    }
}

impl Body for FileBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        this.parts.poll_recv(context).map(|part| {
            let part = part?;
            if let Ok(part) = &part {
                this.left = this.left.saturating_sub(part.len() as u64);
            }
            Some(part.map(Frame::data))
        })
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

impl Client {
    /// Reads a path whose response can be larger than memory.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn download(&self, path: &str) -> Result<Download, CallError> {
        self.download_with(&Request::get(path)).await
    }

    /// Like [`Self::download`], for a read with query parameters.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn download_with(&self, request: &Request) -> Result<Download, CallError> {
        let (answer, address) = self.transfer(request, None).await?;
        if answer.status().is_success() {
            return Ok(Download { answer, address });
        }
        Err(match finish(answer, &address).await {
            Ok(_) => CallError::Malformed("neither content nor an error"),
            Err(error) => error,
        })
    }

    /// Sends a body that can be larger than memory with POST.
    ///
    /// # Errors
    /// When the server refuses or cannot be reached.
    pub async fn upload(&self, path: &str, body: FileBody) -> Result<Response, CallError> {
        let request = Request::post(path, serde_json::Value::Null);
        let (answer, address) = self.transfer(&request, Some(body)).await?;
        finish(answer, &address).await
    }

    async fn transfer(
        &self,
        request: &Request,
        mut body: Option<FileBody>,
    ) -> Result<(reqwest::Response, String), CallError> {
        let path = request.encoded_path()?;
        let headers = headers(self, request, self.current_token().as_ref())?;
        let has_body = body.is_some();
        // A transfer can fill a slow link, and so delay the pings of a shared connection.
        let http = match self.pools.settings.pings {
            true => self.pools.http1()?,
            false => self.pools.http(),
        };
        let build = |address: &url::Url| {
            let mut url = url(address, &path);
            if !request.query.is_empty() {
                url.query_pairs_mut().extend_pairs(&request.query);
            }
            let sent = http.request(request.method.clone(), url);
            Some(if has_body { sent.body(reqwest::Body::wrap(body.take()?)) } else { sent })
        };
        let replay = if has_body { Replay::Irreplaceable } else { request.replay };
        self.stream(RetryPlan::one_round(replay), headers, build).await
    }
}

async fn finish(answer: reqwest::Response, address: &str) -> Result<Response, CallError> {
    let raw = read(answer).await.map_err(|source| CallError::NoAnswer {
        address: address.to_owned(),
        source: source.without_url(),
    })?;
    parse(accept(raw, false)?)
}
