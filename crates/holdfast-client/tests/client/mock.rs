//! A server that answers `sys/health` and `sys/leader`, and records all other requests in lower case.

use holdfast_client::{Client, ClientBuilder};
use serde_json::Value as Json;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

pub(crate) struct MockNode {
    pub(crate) address: String,
    pub(crate) asked: Arc<Mutex<Vec<String>>>,
    /// Requests that contain this text wait. With an empty one, the node hangs.
    pub(crate) holds: watch::Sender<Option<&'static str>>,
    pub(crate) health: Mutex<&'static str>,
    pub(crate) leader: Mutex<Json>,
    pub(crate) checks: watch::Sender<usize>,
}

impl MockNode {
    pub(crate) fn count(&self, part: &str) -> usize {
        self.asked.lock().unwrap().iter().filter(|one| one.contains(part)).count()
    }

    pub(crate) fn builder(&self) -> ClientBuilder {
        Client::builder().addr(&self.address).patience(Duration::from_secs(60))
    }
}

pub(crate) async fn node(respond: impl FnMut(&str) -> String + Send + 'static) -> Arc<MockNode> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = Arc::new(MockNode {
        address: format!("http://{}", listener.local_addr().unwrap()),
        asked: Arc::default(),
        holds: watch::Sender::default(),
        health: Mutex::new("200 OK"),
        leader: Mutex::default(),
        checks: watch::Sender::default(),
    });
    let shared = (Arc::clone(&node), Arc::new(Mutex::new(respond)));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (node, respond) = shared.clone();
            tokio::spawn(async move {
                let request = whole_request(&mut stream).await?;
                let response = if request.contains("sys/health") {
                    node.checks.send_modify(|count| *count += 1);
                    answer(&node.health.lock().unwrap(), "", "")
                } else if request.contains("sys/leader") {
                    ok(node.leader.lock().unwrap().clone())
                } else {
                    node.asked.lock().unwrap().push(request.clone());
                    respond.lock().unwrap()(&request)
                };
                let passes = |held: &Option<&str>| held.is_none_or(|part| !request.contains(part));
                node.holds.subscribe().wait_for(passes).await.ok()?;
                stream.write_all(response.as_bytes()).await.ok()
            });
        }
    });
    node
}

/// Gives these answers in turn. An empty one closes the connection.
pub(crate) async fn scripted(answers: Vec<String>) -> Arc<MockNode> {
    let mut answers = answers.into_iter();
    node(move |_| answers.next().unwrap_or_default()).await
}

async fn whole_request(stream: &mut TcpStream) -> Option<String> {
    let mut seen = Vec::new();
    while stream.read_buf(&mut seen).await.ok()? > 0 {
        let text = String::from_utf8_lossy(&seen).to_ascii_lowercase();
        let length = |line: &str| line.strip_prefix("content-length: ")?.parse().ok();
        if let Some((head, body)) = text.split_once("\r\n\r\n")
            && body.len() >= head.lines().find_map(length).unwrap_or(0)
        {
            return Some(text);
        }
    }
    None
}

pub(crate) fn answer(status: &str, headers: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\n{headers}connection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

pub(crate) fn ok(body: Json) -> String {
    answer("200 OK", "", &body.to_string())
}

pub(crate) fn refusal(status: u16, text: &str) -> String {
    answer(&format!("{status} No"), "", &format!(r#"{{"errors":["{text}"]}}"#))
}
