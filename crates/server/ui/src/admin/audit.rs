//! Audit devices.

use super::state::{allowed, may_sudo, require_root_namespace};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Command, Editor, Facts, Input, List, Page, Rights, Row};
use crate::kit::{add_pairs, confirmed, correctable, done, url};
use crate::reply::Reply;
use crate::text::plain;
use serde_json::{Value as Json, json};

const HOME: &str = "/ui/admin/audit";
const ROUTE: &str = "sys/audit";
/// Rights on any new device are taken from those on this one.
const EXAMPLE: &str = "sys/audit/file";
const KINDS: [(&str, &str); 4] = [
    ("file", "File on each node"),
    ("http", "HTTP endpoint"),
    ("syslog", "Syslog"),
    ("socket", "Socket"),
];

/// The option that says where a device sends its records.
fn target_option(kind: &str) -> &'static str {
    match kind {
        "file" => "file_path",
        "http" => "url",
        _ => "address",
    }
}

fn target(device: &Json) -> String {
    plain(&device["options"][target_option(&plain(&device["type"]))])
}

fn need(device: &Json) -> &'static str {
    if device["options"]["required"] == "false" { "optional" } else { "required" }
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    require_root_namespace(client)?;
    match (rest, browser.query.get("device")) {
        ("", "") => list(browser, client).await,
        ("", name) => show(browser, client, name).await,
        _ => Err(Failure::no_page()),
    }
}

async fn list(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mut failure = None;
    if browser.action() == "enable" {
        match correctable(enable(browser, client).await)? {
            Ok(()) => return done(HOME, "made"),
            Err(failed) => failure = Some(failed),
        }
    }
    let devices = allowed(client.read(ROUTE).await)?;
    let rights = Rights::ask(client, &[EXAMPLE, "sys/audit-search"]).await;
    let row = |(path, device): (&String, &Json)| {
        let name = path.trim_end_matches('/');
        Row::new(name, &url(HOME, &[("device", name)]))
            .note(&target(device))
            .tag("", &plain(&device["type"]))
            .tag("", need(device))
    };
    let empty = "No audit device is enabled, so nobody can find out later who read a secret.";
    let list = match &devices {
        Some(devices) => {
            List::new("", empty).rows(devices.as_object().into_iter().flatten().map(row))
        }
        None => List::new("", empty).denied("sudo", ROUTE),
    };
    let target = Input::text("options", "File, URL or address")
        .value("audit.log")
        .help("A file name is in each node's audit directory. Syslog without an address uses the local daemon.");
    let more = Input::area("more", "Further options", 3)
        .placeholder("format=ecs")
        .help("One NAME=VALUE on each line.");
    let enable = Editor::new(browser, "enable", "Enable")
        .title("Enable a device")
        .input(Input::choice("type", "Type", &KINDS))
        .input(target)
        .input(Input::check(
            "optional",
            "Optional: requests succeed while this device fails",
            false,
        ))
        .folded(Input::text("path", "Name").help("The default is the type."))
        .folded(Input::text("authorization", "Authorization header for HTTP").secret())
        .folded(more)
        .command(&Command::new("", "audit enable file file_path=audit.log"))
        .failed(failure.as_ref());
    Page::new("Audit devices")
        .intro("Each node records the requests that it receives. A request fails if no required device can store its record.")
        .button_if(rights.may("sys/audit-search", "sudo"), "Search the log", "/ui/audit")
        .with(&list)
        .with_if(may_sudo(&rights, EXAMPLE, "update"), &enable)
        .show(browser)
}

async fn enable(browser: &Browser<'_>, client: Client<'_>) -> Result<(), Failure> {
    let form = &browser.form;
    let kind = form.get("type");
    let mut options = serde_json::Map::new();
    for (name, value) in [
        (target_option(kind), form.trimmed("options")),
        ("authorization", form.trimmed("authorization")),
        ("required", if form.has("optional") { "false" } else { "" }),
    ] {
        if !value.is_empty() {
            options.insert(name.to_owned(), value.into());
        }
    }
    add_pairs(&mut options, form.get("more")).map_err(|why| Failure::field("more", &why))?;
    let name = match form.trimmed("path") {
        "" => kind,
        name => name,
    };
    let body = json!({ "type": kind, "options": options });
    client.write(&format!("{ROUTE}/{name}"), body).await?;
    Ok(())
}

async fn show(browser: &Browser<'_>, client: Client<'_>, name: &str) -> Result<Reply, Failure> {
    let path = format!("{ROUTE}/{name}");
    let mut failure = None;
    if browser.action() == "disable" {
        match correctable(disable(browser, client, name, &path).await)? {
            Ok(()) => return done(HOME, "gone"),
            Err(failed) => failure = Some(failed),
        }
    }
    let devices = client.read(ROUTE).await?;
    let device = devices.get(format!("{name}/")).ok_or_else(Failure::no_page)?;
    let rights = Rights::ask(client, &[&path]).await;
    let facts = Facts::new("")
        .text("Type", &plain(&device["type"]))
        .text("Records go to", &target(device))
        .text("Description", &plain(&device["description"]));
    let disable = Editor::new(browser, "disable", "Disable")
        .title("Disable the device")
        .intro("It records no further requests. Its files stay.")
        .confirm(name)
        .command(&Command::new("", "audit disable").arg(name))
        .failed(failure.as_ref());
    Page::new(name)
        .under("Audit devices", HOME)
        .tag(need(device))
        .with(&facts)
        .with_if(may_sudo(&rights, &path, "delete"), &disable)
        .show(browser)
}

async fn disable(
    browser: &Browser<'_>,
    client: Client<'_>,
    name: &str,
    path: &str,
) -> Result<(), Failure> {
    confirmed(browser, name)?;
    client.delete(path).await
}
