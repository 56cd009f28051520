//! The PKI engine: issuing and signing certificates.

mod authority;
mod certificates;

use super::fields::{self, Field, component, field};
use super::state::{Engine, allowed};
use crate::api::{Ask, Client, Failure, names};
use crate::browser::Browser;
use crate::kit::{Editor, Facts, Input, Note, Rights};
use crate::kit::{correctable, generated};
use crate::reply::{Reply, redirect};
use crate::text::When;
use serde_json::Value as Json;

const HOME: &str = "/ui/admin/pki";
/// Maximum number of roles that the web UI offers for a certificate. With more, the name is typed.
const ROLES_MAX: usize = 100;

const ALT_NAMES: Field = field("alt_names", "Further DNS names").help("Separated by commas.");
const TTL: Field = field("ttl", "TTL").help("Such as 24h. The default is the role's.");
const IP_SANS: Field = field("ip_sans", "IP addresses").folded();
const URI_SANS: Field = field("uri_sans", "URIs").folded();
const CSR: Field = field("csr", "CSR in PEM").lines().required();
static ISSUE: &[Field] = &[
    field("common_name", "Common name").required(),
    ALT_NAMES,
    TTL,
    field("key_type", "Key type").choice(&[
        ("", "The role's"),
        ("ec", "ECDSA"),
        ("rsa", "RSA"),
        ("ed25519", "Ed25519"),
    ]),
    IP_SANS,
    URI_SANS,
];
static SIGN: &[Field] = &[
    CSR,
    TTL,
    field("common_name", "Common name")
        .help("The default is the CSR's, if the role allows that.")
        .folded(),
    ALT_NAMES.folded(),
    IP_SANS,
    URI_SANS,
];

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    let engine = Engine::chosen(browser, client).await?;
    match rest {
        _ if engine.kind != "pki" => Err(Failure::no_page()),
        "" => Box::pin(start(browser, client, &engine)).await,
        "ca" => Box::pin(authority::answer(browser, client, &engine)).await,
        "certificate" => Box::pin(certificates::answer(browser, client, &engine)).await,
        _ => Err(Failure::no_page()),
    }
}

async fn start(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
) -> Result<Reply, Failure> {
    let mut failure = None;
    if browser.is_post {
        match correctable(act(browser, client, engine).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let failure = failure.as_ref();
    let issuers = allowed(client.list(&engine.at("issuers")).await)?;
    let path = engine.at("roles/");
    let ask = Ask::new("LIST", &path).query("limit", ROLES_MAX + 1);
    let roles = allowed(client.listing(ask).await)?.map(|data| names(&data));
    let roles = roles.filter(|roles| roles.len() <= ROLES_MAX);
    let issue = role_input(client, engine, "issue", roles.as_deref()).await;
    let sign = role_input(client, engine, "sign", roles.as_deref()).await;
    let certificates = certificates::list(browser, client, engine).await?;
    let has_no_ca = issuers.is_some_and(|issuers| issuers.is_empty());
    let has_no_role = roles.as_ref().is_some_and(Vec::is_empty);
    let no_ca = Note::new("warn", "This engine has no CA yet. Set one up on the page “CA”.");
    let no_role = Note::new(
        "warn",
        "A certificate needs a role, which says what names it may have. Create one on the page “Roles”.",
    );
    let mut page = engine
        .page()
        .button_if(true, "CA", &engine.url(authority::HOME))
        .button_if(true, "Roles", &generated(&path))
        .button_if(true, "Settings", &generated(&engine.at("")))
        .with_if(has_no_ca, &no_ca)
        .with_if(has_no_role && !has_no_ca, &no_role);
    if let Some(role) = issue.filter(|_| !has_no_ca) {
        let editor =
            Editor::new(browser, "issue", "Issue").title("Issue a certificate").input(role);
        page = page
            .with(&fields::add(editor, client, &engine.at("issue/ROLE"), ISSUE).failed(failure));
    }
    if let Some(role) = sign.filter(|_| !has_no_ca) {
        let editor = Editor::new(browser, "sign", "Sign")
            .title("Sign a CSR")
            .intro("The requester keeps the private key.")
            .closed()
            .input(role);
        page =
            page.with(&fields::add(editor, client, &engine.at("sign/ROLE"), SIGN).failed(failure));
    }
    let find = Editor::new(browser, "find", "Open")
        .title("Find a certificate by its serial number")
        .closed()
        .input(Input::text("serial", "Serial number").required())
        .failed(failure);
    page.with(&certificates).with_if(!has_no_ca, &find).show(browser)
}

/// The roles with which the user may do something; `None` if there is none. Without a list of roles, the name is typed.
async fn role_input(
    client: Client<'_>,
    engine: &Engine,
    verb: &str,
    roles: Option<&[String]>,
) -> Option<Input> {
    let Some(roles) = roles else {
        return Some(Input::text("role", "Role").required());
    };
    let paths: Vec<String> =
        roles.iter().map(|role| engine.at(&format!("{verb}/{role}"))).collect();
    let rights = Rights::ask(client, &paths).await;
    let usable: Vec<(&str, &str)> = roles
        .iter()
        .zip(&paths)
        .filter(|(_, path)| rights.may(path, "update"))
        .map(|(role, _)| (role.as_str(), role.as_str()))
        .collect();
    (!usable.is_empty()).then(|| Input::choice("role", "Role", &usable))
}

async fn act(browser: &Browser<'_>, client: Client<'_>, engine: &Engine) -> Result<Reply, Failure> {
    let (verb, all) = match browser.action() {
        "issue" => ("issue", ISSUE),
        "sign" => ("sign", SIGN),
        "find" => {
            return Ok(redirect(&certificates::url_of(engine, component(browser, "serial")?)));
        }
        _ => return Err(Failure::no_page()),
    };
    let path = engine.at(&format!("{verb}/{}", component(browser, "role")?));
    let answer = client.write(&path, fields::body(browser, all)).await?;
    let intro = match verb {
        "issue" => "Save the private key now. It is not stored, and is not shown again.",
        _ => "",
    };
    engine
        .page_below(HOME, "New certificate")
        .intro(intro)
        .button_if(true, "Done", &engine.url(HOME))
        .with(&result(answer))
        .show(browser)
}

/// The response to a request that makes a certificate, with its expiry as a time.
fn result(mut answer: Json) -> Facts {
    let expiry = answer["data"]["expiration"].take().as_i64();
    Facts::response("", &answer).when("expires", expiry.and_then(When::from_unix))
}
