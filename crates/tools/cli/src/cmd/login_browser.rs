//! `holdfast login --method oidc`: logs in with a browser.
//!
//! The identity provider sends the browser back to a listener on this machine. If the role's callback mode is `device` or
//! `direct`, this command asks the server until the user has logged in.

use crate::dialect::Dialect;
use crate::failure::Failure;
use crate::input;
use crate::output::print_stderr;
use crate::response::data_of;
use holdfast_client::{CallError, Client, Request, Response};
use serde_json::{Map, Value as Json, json};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use url::{Url, form_urlencoded};

/// The port that roles usually allow.
const PORT: u16 = 8250;
/// The time for the user to log in.
const PATIENCE: Duration = Duration::from_secs(120);
/// The same when the user must type a code on another device.
const DEVICE_PATIENCE: Duration = Duration::from_secs(600);
/// Maximum size in bytes of the browser's callback request in an OIDC login.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// Query or form fields from the identity provider.
type Fields = Vec<(String, String)>;

pub(super) async fn log_in(
    client: &Client,
    mount: &str,
    args: &[String],
    dialect: Dialect,
) -> Result<Response, Failure> {
    let given = input::object(args, dialect)?;
    let text = |name: &str| given.get(name).and_then(Json::as_str);
    let port = match text("port") {
        None => PORT,
        Some(port) => {
            port.parse().map_err(|_| Failure::local("port must be a number from 1 to 65535"))?
        }
    };
    let nonce = nonce()?;
    let mut body = Map::new();
    body.insert("client_nonce".to_owned(), json!(nonce));
    let default = format!("http://localhost:{port}/oidc/callback");
    let device = text("callback_mode").or_else(|| text("callbackmode")) == Some("device");
    let redirect_uri = text("redirect_uri").unwrap_or(&default);
    if !device {
        body.insert("redirect_uri".to_owned(), json!(redirect_uri));
    }
    if let Some(role) = text("role") {
        body.insert("role".to_owned(), json!(role));
    }
    let request = Request::post(&format!("auth/{mount}/oidc/auth_url"), body.into());
    let started = data_of(&client.call(request).await?);
    let page = started["auth_url"].as_str().unwrap_or_default();
    if page.is_empty() {
        let text = if device {
            "no such role has the callback_mode device".to_owned()
        } else {
            format!(
                "no such role allows this redirect URI; add it to allowed_redirect_uris: {redirect_uri}"
            )
        };
        return Err(Failure::local(text));
    }
    let opens = text("skip_browser") != Some("true");
    if let Some(state) = started["state"].as_str() {
        show(page, started["user_code"].as_str(), opens);
        let poll = json!({ "state": state, "client_nonce": nonce });
        let interval = started["poll_interval"].as_u64().unwrap_or(5).clamp(1, 60);
        let polling = poll_until_done(client, mount, &poll, interval);
        return timeout(DEVICE_PATIENCE, polling).await.map_err(late)?;
    }
    let listener = TcpListener::bind(("127.0.0.1", port)).await.map_err(|why| {
        let text = format!("cannot listen on port {port}; choose another with port=NUMBER");
        Failure::caused_by(&text, &why)
    })?;
    show(page, None, opens);
    let state = state_of(page);
    let (fields, mut stream) =
        timeout(PATIENCE, receive(&listener, &state)).await.map_err(late)??;
    let mut request = Request::get(&format!("auth/{mount}/oidc/callback"));
    for (name, value) in fields {
        request = request.query(&name, value);
    }
    let answer = client.call(request.query("client_nonce", nonce)).await;
    let text = match &answer {
        Ok(_) => "You are logged in. You can close this window.",
        Err(_) => "The login failed. The terminal shows the reason.",
    };
    respond(&mut stream, "200 OK", text).await;
    Ok(answer?)
}

fn late(_: tokio::time::error::Elapsed) -> Failure {
    Failure::local("timed out waiting for the browser login")
}

fn nonce() -> Result<String, Failure> {
    let mut bytes = [0; 20];
    getrandom::fill(&mut bytes)
        .map_err(|_| Failure::local("cannot get random bytes from the operating system"))?;
    Ok(hex::encode(bytes))
}

/// The state in the address of the login page. The provider sends it back.
fn state_of(page: &str) -> String {
    let url = Url::parse(page).ok();
    let state = url.iter().flat_map(Url::query_pairs).find(|(name, _)| name == "state");
    state.map_or_else(String::new, |(_, state)| state.into_owned())
}

/// Shows the login page's address, and opens it if this machine has a browser.
fn show(page: &str, code: Option<&str>, opens: bool) {
    print_stderr(&format!("Log in with a browser at\n\n    {page}\n"));
    if let Some(code) = code {
        print_stderr(&format!("and enter the code {code}\n"));
    }
    // The server chooses the address, and macOS and Windows would also start a program that it names.
    let is_safe =
        cfg!(target_os = "linux") || page.starts_with("https://") || page.starts_with("http://");
    let chosen = std::env::var_os("BROWSER").filter(|browser| !browser.is_empty());
    let browser = chosen.map(Command::new).or_else(holdfast_os::browser);
    if let Some(mut command) = browser.filter(|_| opens && is_safe) {
        command.arg(page).stdin(Stdio::null());
        // The user can open the address by hand.
        drop(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn());
    }
}

async fn poll_until_done(
    client: &Client,
    mount: &str,
    body: &Json,
    mut interval_s: u64,
) -> Result<Response, Failure> {
    loop {
        sleep(Duration::from_secs(interval_s)).await;
        let request = Request::post(&format!("auth/{mount}/oidc/poll"), body.clone());
        match client.call(request).await {
            Err(CallError::Refused(refusal)) if refusal.errors == ["authorization_pending"] => {}
            Err(CallError::Refused(refusal)) if refusal.errors == ["slow_down"] => interval_s += 5,
            done => return Ok(done?),
        }
    }
}

/// Waits for the browser with the right state. Other connections are answered, but change nothing: any page that the user
/// has open can send requests here.
async fn receive(listener: &TcpListener, state: &str) -> Result<(Fields, TcpStream), Failure> {
    let (found, mut results) = mpsc::channel(1);
    loop {
        let stream = tokio::select! {
            Some(result) = results.recv() => return Ok(result),
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                Err(why) => return Err(Failure::caused_by("cannot accept connections", &why)),
            },
        };
        let (found, state) = (found.clone(), state.to_owned());
        // Browsers also open connections that they do not use.
        tokio::spawn(timeout(PATIENCE, async move {
            let mut stream = stream;
            let fields = read_request(&mut stream).await.unwrap_or_default();
            if fields.iter().any(|(name, value)| name == "state" && *value == state) {
                // Fails only when the login is already over.
                drop(found.send((fields, stream)).await);
            } else {
                respond(&mut stream, "404 Not Found", "This is not the expected login.").await;
            }
        }));
    }
}

/// The fields of a request to the callback address, from its query or its form.
async fn read_request(stream: &mut TcpStream) -> Option<Fields> {
    let mut bytes = Vec::new();
    loop {
        match parse_request(std::str::from_utf8(&bytes).ok()?) {
            Parsed::Callback(fields) => return Some(fields),
            Parsed::OtherPath => return None,
            Parsed::Incomplete => {}
        }
        let mut buffer = [0; 4096];
        let count = stream.read(&mut buffer).await.ok()?;
        if count == 0 || bytes.len() + count > REQUEST_BYTES_MAX {
            return None;
        }
        bytes.extend_from_slice(buffer.get(..count)?);
    }
}

/// What a browser has sent so far.
#[cfg_attr(test, derive(Debug, PartialEq))]
enum Parsed {
    /// More bytes must follow.
    Incomplete,
    /// A request for another path than the callback.
    OtherPath,
    /// A request for the callback, with the fields of its query or form.
    Callback(Fields),
}

fn parse_request(text: &str) -> Parsed {
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return Parsed::Incomplete;
    };
    let mut lines = head.lines();
    let mut words = lines.next().unwrap_or_default().split(' ');
    let (method, target) = (words.next(), words.next().unwrap_or_default());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    if path != "/oidc/callback" {
        return Parsed::OtherPath;
    }
    let length = lines.find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
    });
    if body.len() < length.unwrap_or(0) {
        return Parsed::Incomplete;
    }
    let fields = if method == Some("POST") { body } else { query };
    Parsed::Callback(form_urlencoded::parse(fields.as_bytes()).into_owned().collect())
}

async fn respond(stream: &mut TcpStream, status: &str, text: &str) {
    let html =
        format!("<!doctype html><meta charset=\"utf-8\"><title>Holdfast</title><p>{text}</p>");
    let length = html.len();
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/html\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{html}"
    );
    // The browser may have gone; the login does not depend on it.
    drop(stream.write_all(answer.as_bytes()).await);
    drop(stream.shutdown().await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callbacks_are_read_from_query_or_form() {
        let expected = vec![("state".to_owned(), "a b".to_owned())];
        let get = "GET /oidc/callback?state=a+b HTTP/1.1\r\nHost: x\r\n\r\n";
        assert_eq!(parse_request(get), Parsed::Callback(expected.clone()));
        let post = "POST /oidc/callback HTTP/1.1\r\nContent-Length: 11\r\n\r\nstate=a%20b";
        assert_eq!(parse_request(post), Parsed::Callback(expected));
        assert_eq!(parse_request(&post[..60]), Parsed::Incomplete);
        assert_eq!(parse_request("GET /favicon.ico HTTP/1.1\r\n\r\n"), Parsed::OtherPath);
    }

    #[tokio::test]
    async fn requests_with_another_state_are_ignored() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let send = |state: &'static str| async move {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let text = format!("GET /oidc/callback?state={state} HTTP/1.1\r\n\r\n");
            stream.write_all(text.as_bytes()).await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        };
        let browser = async {
            let _unused = TcpStream::connect(address).await.unwrap();
            assert!(send("canary").await.starts_with("HTTP/1.1 404"));
            send("right").await
        };
        let command = async {
            let (fields, mut stream) = receive(&listener, "right").await.ok().unwrap();
            respond(&mut stream, "200 OK", "done").await;
            fields
        };
        let (answer, fields) = tokio::join!(browser, command);
        assert!(answer.contains("done") && fields[0].1 == "right");
    }
}
