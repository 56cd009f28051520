//! The issuers of a PKI engine, and setting up a root or intermediate CA.

use super::{CSR, result};
use crate::admin::fields::{self, Field, field};
use crate::admin::state::{AT_ONCE, Engine};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Editor, Listing, Rights, Row};
use crate::kit::{correctable, generated};
use crate::pages::certificates::subject;
use crate::reply::Reply;
use crate::text::plain;
use futures::future::join_all;
use serde_json::Value as Json;

pub(super) const HOME: &str = "/ui/admin/pki/ca";

/// A step in setting up a CA.
struct Step {
    id: &'static str,
    path: &'static str,
    title: &'static str,
    intro: &'static str,
    button: &'static str,
    fields: &'static [Field],
    /// What to do with the result.
    next: &'static str,
}

const NAME: Field = field("common_name", "Common name").required();
const TTL: Field =
    field("ttl", "TTL").value("8760h").help("The engine's maximum lease TTL limits it.");
const KEY_TYPE: Field = field("key_type", "Key type").value("ec").choice(&[
    ("ec", "ECDSA P-256"),
    ("rsa", "RSA 2048"),
    ("ed25519", "Ed25519"),
]);
const ORGANIZATION: Field = field("organization", "Organization").folded();
const DOMAINS: Field = field("permitted_dns_domains", "Permitted DNS domains")
    .help("Clients reject certificates of this CA for other domains.")
    .folded();
const ROOT: &[Field] = &[
    NAME,
    TTL,
    KEY_TYPE,
    field("issuer_name", "Name of the issuer").folded(),
    ORGANIZATION,
    DOMAINS,
];
const REQUEST: &[Field] = &[NAME, KEY_TYPE, ORGANIZATION];
const SIGN: &[Field] = &[CSR, TTL, DOMAINS];
const IMPORT: &[Field] =
    &[field("certificate", "Certificate and its chain in PEM").lines().required()];

static STEPS: [Step; 4] = [
    Step {
        id: "root",
        path: "root/generate/internal",
        title: "Create a root CA",
        intro: "Its private key stays in the cluster.",
        button: "Create",
        fields: ROOT,
        next: "Give the certificate to the clients that are to trust this CA. Then create a role.",
    },
    Step {
        id: "request",
        path: "intermediate/generate/internal",
        title: "Intermediate CA: create a CSR",
        intro: "Its private key stays in the cluster. The parent CA signs the CSR.",
        button: "Create",
        fields: REQUEST,
        next: "Have the parent CA sign the CSR, then import the certificate into this engine.",
    },
    Step {
        id: "import",
        path: "intermediate/set-signed",
        title: "Intermediate CA: import the signed certificate",
        intro: "Paste the certificate, followed by those of its issuers.",
        button: "Import",
        fields: IMPORT,
        next: "Now create a role.",
    },
    Step {
        id: "sign",
        path: "root/sign-intermediate",
        title: "Sign the CSR of another intermediate CA",
        intro: "That CA can then issue certificates that the clients of this one trust.",
        button: "Sign",
        fields: SIGN,
        next: "Import the certificate and the issuing CA into the engine that made the CSR.",
    },
];

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
) -> Result<Reply, Failure> {
    let mut failure = None;
    let sent = STEPS.iter().find(|step| step.id == browser.action());
    if let Some(step) = sent {
        let body = fields::body(browser, step.fields);
        match correctable(client.write(&engine.at(step.path), body).await)? {
            Ok(answer) => {
                let page = engine.page_below(super::HOME, step.title).intro(step.next);
                let page = page.button_if(true, "Done", &engine.url(super::HOME));
                return page.with(&result(answer)).show(browser);
            }
            Err(failed) => failure = Some(failed),
        }
    }
    let listing = Listing::fetch(browser, &engine.at("issuers/")).await?;
    let mut rows = Vec::new();
    for ids in listing.names.chunks(AT_ONCE) {
        rows.extend(join_all(ids.iter().map(|id| row(client, engine, id, &listing.info))).await);
    }
    let paths: Vec<String> = STEPS.iter().map(|step| engine.at(step.path)).collect();
    let rights = Rights::ask(client, &paths).await;
    let has_none = listing.names.is_empty();
    let list = listing.list("Issuers", "This engine has no CA yet.").rows(rows);
    let mut page = engine.page_below(super::HOME, "CA").with(&list);
    for (step, path) in STEPS.iter().zip(&paths) {
        let mut editor =
            Editor::new(browser, step.id, step.button).title(step.title).intro(step.intro);
        if !has_none || step.id != "root" {
            editor = editor.closed();
        }
        let editor = fields::add(editor, client, path, step.fields).failed(failure.as_ref());
        let is_possible = !has_none || step.id != "sign";
        page = page.with_if(is_possible && rights.may(path, "update"), &editor);
    }
    page.show(browser)
}

async fn row(client: Client<'_>, engine: &Engine, id: &str, info: &Json) -> Row {
    let path = engine.at(&format!("issuer/{id}"));
    // This route needs no token.
    let public = client.read(&format!("{path}/json")).await.unwrap_or_default();
    let (name, expires) = subject(&plain(&public["certificate"])).unzip();
    let about = &info[id];
    Row::new(name.as_deref().unwrap_or(id), &generated(&path))
        .note(&plain(&about["issuer_name"]))
        .tag("accent", if about["is_default"] == true { "default" } else { "" })
        .tag("", if about["key_id"] == "" { "without a key" } else { "" })
        .when("expires", expires)
}
