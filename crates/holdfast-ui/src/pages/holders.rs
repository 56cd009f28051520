//! What waits for key holders: sealed nodes, new shares, a new root token. Anyone may see it; a share is the proof.
//!
//! The page also works on a sealed node and without a leader.

use super::access::texts;
use crate::api::{Ask, Client, Failure};
use crate::browser::{Browser, Form};
use crate::frame::Tab;
use crate::reply::{self, Reply, redirect};
use crate::text::{exact_span, plain};
use askama::Template;
use http::StatusCode;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// Something that key holders do together.
struct Ceremony {
    kind: String,
    title: &'static str,
    text: String,
    /// Everything that a share approves, with labels.
    parameters: Vec<(&'static str, String)>,
    /// Whether somebody gets several of the new shares.
    repeats_recipient: bool,
    id: String,
    /// For holders to compare. Empty for unsealing, which has no parameters.
    fingerprint: String,
    given: Vec<String>,
    /// Shares that are still needed.
    missing: usize,
    required: usize,
}

#[derive(Template)]
#[template(path = "holders.html")]
struct Holders<'a> {
    /// Changes when somebody does something. The script then loads the page again.
    state: String,
    initialized: bool,
    cluster: &'a str,
    display_name: &'a str,
    ceremonies: Vec<Ceremony>,
    /// Whether a rekey or a new root token can be started: none is open.
    can_rekey: bool,
    can_make_root: bool,
    signed_in: bool,
    /// What was typed to create shares, or the defaults.
    shares: &'a str,
    threshold: &'a str,
    recipients: &'a str,
    error: &'a str,
    form_token: String,
}

/// Something that is shown once, to whoever completed a ceremony.
struct Made {
    label: String,
    value: String,
}

#[derive(Template)]
#[template(path = "made.html")]
struct Outcome<'a> {
    title: &'a str,
    text: &'a str,
    made: Vec<Made>,
    /// Offers a form to decode the root token.
    encoded: &'a str,
    form_token: String,
}

pub(crate) async fn answer(browser: &Browser<'_>) -> Result<Reply, Failure> {
    if !browser.is_post {
        return show(browser, "").await;
    }
    match act(browser).await {
        Err(failure) if failure.is_denied() => {
            show(
                browser,
                "Starting or cancelling this needs a valid share, or a session with `sudo`.",
            )
            .await
        }
        Err(failure) if failure.status < 500 => show(browser, &failure.text()).await,
        done => done,
    }
}

async fn show(browser: &Browser<'_>, error: &str) -> Result<Reply, Failure> {
    let state = browser
        .anyone()
        .send(Ask::new("GET", "sys/ceremonies"))
        .await?;
    let changes = blake3::hash(state["pending"].to_string().as_bytes()).to_string();
    if browser.query.has("state") {
        return Ok(reply::of_type("text/plain; charset=utf-8", changes));
    }
    let pending = state["pending"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let ceremonies: Vec<Ceremony> = pending.iter().map(ceremony).collect();
    let is_open = |kinds: &[&str]| {
        ceremonies
            .iter()
            .any(|open| kinds.contains(&open.kind.as_str()))
    };
    let open = state["sealed"] == false;
    let form = &browser.form;
    let page = Holders {
        state: changes,
        initialized: state["initialized"] == true,
        display_name: browser.form.trimmed("display_name"),
        cluster: state["cluster_name"].as_str().unwrap_or_default(),
        can_rekey: open && !is_open(&["rekey", "verify-shares"]),
        can_make_root: open && !is_open(&["generate-root"]),
        ceremonies,
        signed_in: browser.session.is_some(),
        shares: if form.has("shares") {
            form.get("shares")
        } else {
            "5"
        },
        threshold: if form.has("threshold") {
            form.get("threshold")
        } else {
            "3"
        },
        recipients: form.get("recipients"),
        error,
        form_token: browser.form_token(),
    };
    let status = if error.is_empty() {
        StatusCode::OK
    } else {
        StatusCode::BAD_REQUEST
    };
    Ok(browser.page_with(status, "Key holders", Tab::Holders, &page))
}

fn ceremony(pending: &Json) -> Ceremony {
    let about = &pending["ceremony"];
    let kind = about["kind"].as_str().unwrap_or_default();
    let required =
        usize::try_from(pending["required"].as_u64().unwrap_or_default()).unwrap_or_default();
    let given = pending["participants"].as_array().into_iter().flatten();
    let given: Vec<String> = given
        .map(|participant| participant["share"].to_string())
        .collect();
    let id = about["id"].as_str().unwrap_or_default();
    let (title, text) = describe(kind, pending);
    Ceremony {
        kind: kind.to_owned(),
        title,
        text,
        parameters: parameters(kind, pending),
        repeats_recipient: has_repeats(&texts(&about["recipients"])),
        fingerprint: if id.is_empty() {
            String::new()
        } else {
            fingerprint(about)
        },
        id: id.to_owned(),
        missing: required.saturating_sub(given.len()),
        given,
        required,
    }
}

/// What happens when enough holders have taken part.
fn describe(kind: &str, pending: &Json) -> (&'static str, String) {
    let list = |items: &Json| {
        let items = items.as_array().into_iter().flatten();
        let items = items.map(|item| {
            item.as_str()
                .map_or_else(|| item.to_string(), str::to_owned)
        });
        items.collect::<Vec<_>>().join(", ")
    };
    match kind {
        "unseal" => {
            let nodes = list(&pending["sealed_nodes"]);
            ("Unseal the cluster", format!("IDs of the sealed nodes: {nodes}. They store the data but cannot read it. One ceremony unseals all of them."))
        }
        "rekey" => ("Replace the key shares", "Your share approves these new shares.".to_owned()),
        "verify-shares" => (
            "Verify the new shares",
            "Each new holder shows that they have theirs. When all have, the former shares are no longer valid. Enter your new share.".to_owned(),
        ),
        "generate-root" => ("Create a root token", "With it, everything can be read and changed.".to_owned()),
        _ => ("Unknown", "This node is too old to describe it.".to_owned()),
    }
}

fn parameters(kind: &str, pending: &Json) -> Vec<(&'static str, String)> {
    let about = &pending["ceremony"];
    let either =
        |name: &str, yes: &str, no: &str| if about[name] == true { yes } else { no }.to_owned();
    let recipients = |name: &str, otherwise: &str| match plain(&about[name]) {
        names if names.is_empty() => ("Encrypted to", format!("Nobody: {otherwise}")),
        names => ("Encrypted to", names),
    };
    let shares = ("New shares", plain(&about["shares"]));
    match kind {
        "rekey" => vec![
            shares,
            ("Threshold", plain(&about["threshold"])),
            recipients(
                "recipients",
                "the holder who gives the last share sees all in plaintext",
            ),
            ("Verification", either("verify", "Required", "Not required")),
            (
                "Backup",
                either("backup", "The cluster keeps the encrypted shares", "None"),
            ),
        ],
        "verify-shares" => vec![shares, ("Threshold", plain(&pending["new_threshold"]))],
        "generate-root" => vec![
            ("TTL", exact_span(about["ttl"].as_u64().unwrap_or_default())),
            recipients(
                "recipient",
                "it is encoded with the one-time password (OTP) of the key holder who started the ceremony",
            ),
        ],
        _ => Vec::new(),
    }
}

fn has_repeats<T: Ord>(recipients: &[T]) -> bool {
    recipients.iter().collect::<BTreeSet<_>>().len() < recipients.len()
}

/// The API takes a share without a nonce for any ceremony, and cancels whichever is pending.
async fn check_shown(client: Client<'_>, form: &Form) -> Result<(), Failure> {
    let id = form.get("id");
    let is_shown = match form.get("do") {
        "rekey" | "verify-shares" | "generate-root" => !id.is_empty(),
        "cancel" => {
            let state = client.send(Ask::new("GET", "sys/ceremonies")).await?;
            let mut pending = state["pending"].as_array().into_iter().flatten();
            pending.any(|one| one["ceremony"]["id"] == id)
        }
        _ => true,
    };
    let text = "The ceremony that you saw is no longer pending, so your share was not used.";
    is_shown.then_some(()).ok_or_else(|| Failure::invalid(text))
}

/// The same as `holdfast ceremony` shows.
fn fingerprint(ceremony: &Json) -> String {
    let digest = Sha256::digest(ceremony.to_string().as_bytes());
    let groups = digest
        .chunks(2)
        .take(8)
        .map(|pair| data_encoding::HEXLOWER.encode(pair));
    groups.collect::<Vec<_>>().join(" ")
}

/// Sends a share, or starts or cancels something.
async fn act(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let form = &browser.form;
    let client = browser.anyone();
    check_shown(client, form).await?;
    let share = form.trimmed("key");
    let body = json!({ "key": share, "nonce": form.get("id") });
    let back = |done: &str| Ok(redirect(&format!("/ui/key-holders?done={done}")));
    match form.get("do") {
        "unseal" => {
            let answer = client.write("sys/unseal", json!({ "key": share })).await?;
            let repeated = answer["warnings"]
                .as_array()
                .is_some_and(|warnings| !warnings.is_empty());
            back(if repeated { "repeated" } else { "share" })
        }
        "verify-shares" => client
            .write("sys/rekey/verify", body)
            .await
            .and_then(|_| back("share")),
        "rekey" => match client.write("sys/rekey/update", body).await? {
            answer if answer["complete"] == true => new_shares(browser, &answer),
            _ => back("share"),
        },
        "generate-root" => match client.write("sys/generate-root/update", body).await? {
            answer if answer["complete"] == true => root_token(browser, &answer),
            _ => back("share"),
        },
        "init" => initialize(browser, client).await,
        "start-rekey" => start_rekey(browser, client).await,
        "start-root" => start_root(browser, client).await,
        "cancel" => {
            let path = if form.get("kind") == "generate-root" {
                "sys/generate-root/attempt"
            } else {
                "sys/rekey/init"
            };
            let ask = Ask::new("DELETE", path);
            client
                .send(if share.is_empty() {
                    ask
                } else {
                    ask.body(json!({ "key": share }))
                })
                .await?;
            back("cancelled")
        }
        "decode" => decode(browser, client).await,
        _ => back(""),
    }
}

/// The fields of the API that say which shares to create.
fn sharing(browser: &Browser<'_>) -> Result<Json, Failure> {
    let form = &browser.form;
    let number = |name: &str| form.trimmed(name).parse::<u8>();
    let (Ok(shares), Ok(threshold)) = (number("shares"), number("threshold")) else {
        return Err(Failure::invalid(
            "Enter the number of shares and how many of them unseal the cluster.",
        ));
    };
    let recipients = form
        .get("recipients")
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let recipients: Vec<&str> = recipients.collect();
    if has_repeats(&recipients) {
        return Err(Failure::invalid(
            "A recipient is there twice. Give each share to a different person.",
        ));
    }
    let mut body = json!({ "secret_shares": shares, "secret_threshold": threshold });
    if !recipients.is_empty() {
        body["pgp_keys"] = json!(recipients);
    }
    Ok(body)
}

async fn initialize(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mut body = sharing(browser)?;
    let name = browser.form.trimmed("display_name");
    if !name.is_empty() {
        body["display_name"] = name.into();
    }
    let answer = client.write("sys/init", body).await?;
    let mut made = shares_in(&answer);
    made.push(Made {
        label: "Root token".to_owned(),
        value: answer["root_token"].as_str().unwrap_or_default().to_owned(),
    });
    let page = Outcome {
        title: "The cluster is initialized",
        text: "Give each share to a different person, and save the root token. They are not shown again, and without enough \
            shares nobody can unseal the cluster. The key holders then enter their shares on the next page.",
        made,
        encoded: "",
        form_token: browser.form_token(),
    };
    browser.page("Key shares", Tab::Holders, &page)
}

async fn start_rekey(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mut body = sharing(browser)?;
    body["require_verification"] = true.into();
    body["key"] = browser.form.trimmed("key").into();
    let answer = client.write("sys/rekey/init", body).await?;
    if answer["complete"] == true {
        return new_shares(browser, &answer);
    }
    Ok(redirect("/ui/key-holders"))
}

async fn start_root(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let body = json!({ "key": browser.form.trimmed("key") });
    let answer = client.write("sys/generate-root/attempt", body).await?;
    let otp = answer["otp"].as_str().unwrap_or_default();
    let page = Outcome {
        title: "Keep this one-time password",
        text: "It decodes the root token, and is not shown again. Now the key holders give their shares; the last one gets the encoded \
            token and passes it to you.",
        made: vec![Made {
            label: "One-time password".to_owned(),
            value: otp.to_owned(),
        }],
        encoded: answer["encoded_token"].as_str().unwrap_or_default(),
        form_token: browser.form_token(),
    };
    browser.page("Root token", Tab::Holders, &page)
}

/// The number by which this page and transcripts call a share: its last byte. An encrypted share does not tell.
fn share_number(hexadecimal: &str) -> Option<u8> {
    let last = hexadecimal.get(64..)?;
    u8::from_str_radix(last, 16).ok()
}

fn shares_in(answer: &Json) -> Vec<Made> {
    let shares = answer["keys"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Json::as_str);
    let shares = (1..).zip(shares).map(|(position, share)| Made {
        label: match share_number(share) {
            Some(number) => format!("Share {number}"),
            None => format!("Share of holder {position}"),
        },
        value: share.to_owned(),
    });
    shares.collect()
}

fn new_shares(browser: &Browser<'_>, answer: &Json) -> Result<Reply, Failure> {
    let page = Outcome {
        title: "New key shares",
        text: "Give each share to another person. They are not shown again. The former shares stay valid until every new holder has \
            shown theirs on the page “Holders”.",
        made: shares_in(answer),
        encoded: "",
        form_token: browser.form_token(),
    };
    browser.page("New key shares", Tab::Holders, &page)
}

fn root_token(browser: &Browser<'_>, answer: &Json) -> Result<Reply, Failure> {
    let encoded = answer["encoded_token"].as_str().unwrap_or_default();
    let has_otp = plain(&answer["pgp_fingerprint"]).is_empty();
    let page = Outcome {
        title: "The root token is ready",
        text: if has_otp {
            "It is encoded. Pass it to the key holder who started the ceremony: only their one-time password decodes it."
        } else {
            "It is encrypted. Pass it to its recipient: only their private key decrypts it."
        },
        made: vec![Made {
            label: "Encoded token".to_owned(),
            value: encoded.to_owned(),
        }],
        encoded: if has_otp { encoded } else { "" },
        form_token: browser.form_token(),
    };
    browser.page("Root token", Tab::Holders, &page)
}

async fn decode(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let form = &browser.form;
    let body = json!({ "encoded_token": form.trimmed("encoded"), "otp": form.trimmed("otp") });
    let answer = client.write("sys/decode-token", body).await?;
    let token = answer["data"]["token"].as_str().unwrap_or_default();
    let page = Outcome {
        title: "Root token",
        text: "Use it to sign in. It can read and change everything, so revoke it when you are done.",
        made: vec![Made {
            label: "Token".to_owned(),
            value: token.to_owned(),
        }],
        encoded: "",
        form_token: browser.form_token(),
    };
    browser.page("Root token", Tab::Holders, &page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_is_that_of_the_command() {
        // `printf '{"kind":"rekey","id":"a"}' | sha256sum`
        let shown = fingerprint(&json!({ "kind": "rekey", "id": "a" }));
        assert_eq!(shown, "c85d 2e4c 6e75 023b a7e5 e866 9de9 9896");
    }

    #[test]
    fn progress_counts_missing_shares() {
        let pending = json!({ "ceremony": { "kind": "unseal" }, "sealed_nodes": [1, 2], "required": 3, "participants": [{ "share": 4 }] });
        let shown = ceremony(&pending);
        assert_eq!(
            (shown.missing, shown.given.as_slice()),
            (2, &["4".to_owned()][..])
        );
        assert!(shown.text.contains("1, 2") && shown.fingerprint.is_empty());
    }
}
