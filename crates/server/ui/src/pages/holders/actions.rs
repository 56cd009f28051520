//! The forms of the key holders' page, and what they show once: new shares and root tokens.

use super::armor::{armored, entries};
use super::{grouped, has_repeats};
use crate::api::{Ask, Client, Failure};
use crate::browser::{Browser, Form};
use crate::frame::Tab;
use crate::pages::access::texts;
use crate::reply::{Reply, redirect};
use crate::text::{elements, plain};
use askama::Template;
use serde_json::{Value as Json, json};

/// A result that is shown once, to the holder who completed the ceremony.
struct Made {
    label: String,
    value: String,
    /// The extension and the text of a file for `age` or `gpg`.
    file: Option<(&'static str, String)>,
}

impl Made {
    fn new(label: &str, value: &str, is_encrypted: bool) -> Self {
        Self {
            label: label.to_owned(),
            value: value.to_owned(),
            file: is_encrypted.then_some(value).and_then(armored),
        }
    }
}

#[derive(Template)]
#[template(path = "holders/made.html")]
struct Outcome<'a> {
    title: &'a str,
    text: &'a str,
    made: Vec<Made>,
    /// Offers a form to decode the root token.
    encoded: Option<&'a str>,
    form_token: String,
}

/// The API takes a share without a nonce for any ceremony, and without named holders cancels whichever is pending.
async fn check_shown(client: Client<'_>, form: &Form) -> Result<(), Failure> {
    let id = form.get("id");
    let is_shown = match form.get("do") {
        "rekey" | "verify-shares" | "generate-root" => !id.is_empty(),
        "cancel" => {
            let state = client.send(Ask::new("GET", "sys/ceremonies")).await?;
            elements(&state["pending"]).iter().any(|one| one["ceremony"]["id"] == id)
        }
        _ => true,
    };
    let text = "The ceremony that you saw is no longer pending, so your share was not used.";
    is_shown.then_some(()).ok_or_else(|| Failure::invalid(text))
}

/// Sends a share, or starts or cancels something.
pub(super) async fn act(browser: &Browser<'_>) -> Result<Reply, Failure> {
    let form = &browser.form;
    let client = browser.anyone();
    check_shown(client, form).await?;
    let share = form.trimmed("key");
    let body = json!({ "key": share, "nonce": form.get("id") });
    let back = |done: &str| Ok(redirect(&format!("/ui/key-holders?done={done}")));
    match form.get("do") {
        "unseal" => {
            let answer = client.write("sys/unseal", json!({ "key": share })).await?;
            let repeated =
                answer["warnings"].as_array().is_some_and(|warnings| !warnings.is_empty());
            back(if repeated { "repeated" } else { "share" })
        }
        "verify-shares" => client.write("sys/rekey/verify", body).await.and_then(|_| back("share")),
        "rekey" => match client.write("sys/rekey/update", body).await? {
            answer if answer["complete"] == true => new_shares(browser, &answer),
            _ => back("share"),
        },
        "generate-root" => match client.write("sys/generate-root/update", body).await? {
            answer if answer["complete"] == true => root_token(browser, &answer),
            _ => back("share"),
        },
        "recover" => {
            let state = client.send(Ask::new("GET", "sys/ceremonies")).await?;
            let node = &state["recovery"]["node_id"];
            let body = json!({ "key": share, "plan": form.get("id"), "node_id": node });
            client.write("sys/recover", body).await?;
            back("share")
        }
        "init" => initialize(browser, client).await,
        "start-rekey" => start_rekey(browser, client).await,
        "start-root" => start_root(browser, client).await,
        "cancel" => {
            let path = if form.get("kind") == "generate-root" {
                "sys/generate-root/attempt"
            } else {
                "sys/rekey/init"
            };
            client.send(Ask::new("DELETE", path).body(body)).await?;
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
    let holders = entries(form.get("holders"));
    let shares = match holders.len() {
        0 => number("shares").map(usize::from),
        count => Ok(count),
    };
    let (Ok(shares), Ok(threshold)) = (shares, number("threshold")) else {
        return Err(Failure::invalid(
            "Enter the number of shares and how many of them unseal the cluster.",
        ));
    };
    let recipients = entries(form.get("recipients"));
    if has_repeats(&recipients) {
        return Err(Failure::invalid(
            "A recipient is there twice. Give each share to a different person.",
        ));
    }
    let mut body = json!({ "secret_shares": shares, "secret_threshold": threshold });
    for (field, values) in [("pgp_keys", recipients), ("holders", holders)] {
        if !values.is_empty() {
            body[field] = json!(values);
        }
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
    made.push(Made::new("Root token", answer["root_token"].as_str().unwrap_or_default(), false));
    let page = Outcome {
        title: "The cluster is initialized",
        text: &format!(
            "{} Save the root token. The key holders then unseal the cluster on the next page.",
            advice(&answer)
        ),
        made,
        encoded: None,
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
            token and passes it to you. Decode it below, or later on the key holders' page.",
        made: vec![Made::new("One-time password", otp, false)],
        encoded: Some(answer["encoded_token"].as_str().unwrap_or_default()),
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
    let shown = |(at, share): (usize, &String)| {
        let (holder, encrypted) = (&answer["holders"][at], plain(&answer["keys_base64"][at]));
        let name =
            holder["name"].as_str().map_or_else(|| format!("holder {}", at + 1), str::to_owned);
        let label = format!("Share of {name}");
        if holder["needs_copy"] == false {
            let fingerprint = grouped(&plain(&holder["fingerprint"]));
            return Made::new(&format!("Fingerprint of {name}"), &fingerprint, false);
        }
        match share_number(share) {
            Some(number) => Made::new(&format!("Share {number}"), share, false),
            // The only share of a set has no number.
            None if share.len() == 64 => Made::new(&label, share, false),
            None => Made::new(&label, &encrypted, true),
        }
    };
    texts(&answer["keys"]).iter().enumerate().map(shown).collect()
}

/// What to do with the result of [`shares_in`].
fn advice(answer: &Json) -> &'static str {
    if answer["holders"][0].is_object() {
        "Compare each fingerprint with its holder. Only a holder with a PGP key has a share here: pass it to them now."
    } else {
        "Give each share to a different person. They are not shown again, and without enough shares nobody can unseal the cluster."
    }
}

fn new_shares(browser: &Browser<'_>, answer: &Json) -> Result<Reply, Failure> {
    let next = if answer["verification_required"] == true {
        "The former shares stay valid until every new holder has verified theirs."
    } else {
        "The former shares stay valid until the new ones have unsealed a node or were verified."
    };
    let page = Outcome {
        title: "New key shares",
        text: &format!("{} {next}", advice(answer)),
        made: shares_in(answer),
        encoded: None,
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
        made: vec![Made::new("Encoded token", encoded, !has_otp)],
        encoded: has_otp.then_some(encoded),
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
        made: vec![Made::new("Token", token, false)],
        encoded: None,
        form_token: browser.form_token(),
    };
    browser.page("Root token", Tab::Holders, &page)
}
