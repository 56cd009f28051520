//! The certificates that a PKI engine has stored, and their revocation.

use crate::admin::calls::time;
use crate::admin::state::{AT_ONCE, Engine};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Command, Editor, Facts, List, Listing, Note, Rights, Row};
use crate::kit::{confirmed, correctable, done, url};
use crate::pages::certificates::subject;
use crate::reply::Reply;
use crate::text::{When, plain};
use futures::future::join_all;
use serde_json::json;

struct Certificate {
    /// The serial number, if the certificate names nobody.
    name: String,
    pem: String,
    expires: Option<When>,
    revoked: Option<When>,
}

impl Certificate {
    async fn read(client: Client<'_>, engine: &Engine, serial: &str) -> Result<Self, Failure> {
        let data = client.read(&engine.at(&format!("cert/{serial}"))).await?;
        let pem = plain(&data["certificate"]);
        let (name, expires) = subject(&pem).unzip();
        Ok(Self {
            name: name.filter(|name| !name.is_empty()).unwrap_or_else(|| serial.to_owned()),
            pem,
            expires,
            revoked: time(&data["revocation_time_rfc3339"]),
        })
    }

    /// A tone and a word.
    fn state(&self) -> (&'static str, &'static str) {
        match self.expires {
            _ if self.revoked.is_some() => ("bad", "revoked"),
            Some(expires) if expires.seconds_left() > 0 => ("good", "valid"),
            Some(_) => ("", "expired"),
            None => ("warn", "unreadable"),
        }
    }
}

pub(super) fn url_of(engine: &Engine, serial: &str) -> String {
    url(&engine.url("/ui/admin/pki/certificate"), &[("serial", serial)])
}

pub(super) async fn list(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
) -> Result<List, Failure> {
    let listing = Listing::fetch(browser, &engine.at("certs/")).await?;
    let mut rows = Vec::new();
    for serials in listing.names.chunks(AT_ONCE) {
        rows.extend(join_all(serials.iter().map(|serial| row(client, engine, serial))).await);
    }
    Ok(listing.list("Certificates", "No certificate is stored.").rows(rows))
}

async fn row(client: Client<'_>, engine: &Engine, serial: &str) -> Row {
    let page = url_of(engine, serial);
    match Certificate::read(client, engine, serial).await {
        Ok(certificate) => {
            let (tone, state) = certificate.state();
            let row = Row::new(&certificate.name, &page).note(serial);
            row.tag(tone, state).when("expires", certificate.expires)
        }
        Err(failure) => Row::new(serial, &page).tag("warn", "state unknown").note(&failure.text()),
    }
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    engine: &Engine,
) -> Result<Reply, Failure> {
    let serial = browser.query.get("serial");
    if serial.is_empty() || serial.contains('/') {
        return Err(Failure::no_page());
    }
    let certificate = Certificate::read(client, engine, serial).await?;
    let path = engine.at("revoke");
    let mut failure = None;
    let mut warnings = String::new();
    if browser.action() == "revoke" {
        let outcome = match confirmed(browser, &certificate.name) {
            Ok(()) => client.write(&path, json!({ "serial_number": serial })).await,
            Err(failed) => Err(failed),
        };
        match correctable(outcome)? {
            Ok(answer) => warnings = plain(&answer["warnings"]),
            Err(failed) => failure = Some(failed),
        }
        if failure.is_none() && warnings.is_empty() {
            return done(&browser.here(), "ok");
        }
    }
    let page = engine.page_below(super::HOME, &certificate.name);
    // Such as a CRL that is too large to be rebuilt.
    if !warnings.is_empty() {
        let page = page.button_if(true, "Show the certificate", &browser.here());
        return page.with(&Note::new("warn", &warnings)).show(browser);
    }
    let rights = Rights::ask(client, &[&path]).await;
    let facts = Facts::new("")
        .copy("Serial number", serial)
        .when("Expiry", certificate.expires)
        .when("Revoked", certificate.revoked)
        .copy("Certificate", &certificate.pem);
    let revoke = Editor::new(browser, "revoke", "Revoke")
        .title("Revoke the certificate")
        .intro("Clients that check the CRL or OCSP then reject it. This cannot be undone.")
        .closed()
        .confirm(&certificate.name)
        .command(&Command::new(client.namespace, "write").path(&path).pair("serial_number", serial))
        .failed(failure.as_ref());
    let (_, state) = certificate.state();
    page.tag(state)
        .with(&facts)
        .with_if(state == "valid" && rights.may(&path, "update"), &revoke)
        .show(browser)
}
