//! Auto-unseal, the rotation of the cluster's own keys, and sealing in an emergency.

use super::calls::time;
use super::state::{allowed, may_sudo, require_root_namespace};
use super::state::{seal_status, with_failure};
use crate::api::{Ask, Client, Failure};
use crate::browser::Browser;
use crate::kit::{Action, Command, Editor, List, Page, Rights, Row};
use crate::kit::{confirmed, correctable, done, generated};
use crate::reply::{Reply, redirect};
use crate::text::{elements, plain};
use serde_json::{Value as Json, json};

const HOME: &str = "/ui/admin/seal";
const SEALS: &str = "sys/auto-unseal";
const KEYRING: &str = "sys/rotate/keyring/status";
const ROTATE: &str = "sys/rotate";
const ROTATE_ROOT: &str = "sys/rotate/root";
const SCHEDULE: &str = "sys/rotate/config";
const SEAL: &str = "sys/seal";

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    require_root_namespace(client)?;
    if !rest.is_empty() {
        return Err(Failure::no_page());
    }
    let cluster = plain(&seal_status(client).await?["cluster_name"]);
    let mut failure = None;
    if browser.is_post {
        match correctable(act(browser, client, &cluster).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let rights = Rights::ask(client, &[SEALS, ROTATE, ROTATE_ROOT, SCHEDULE, SEAL]).await;
    let seals = allowed(client.read(SEALS).await)?;
    let keyring = allowed(client.read(KEYRING).await)?;
    let may = |path: &str| may_sudo(&rights, path, "update");
    let rotate = Editor::new(browser, "rotate", "Rotate")
        .title("Rotate the encryption key")
        .intro("Records are re-encrypted in the background, and then the old key is erased. The key shares stay valid.")
        .closed()
        .command(&Command::new("", "operator rotate"));
    let rotate_root = Editor::new(browser, "rotate-root", "Rotate")
        .title("Rotate the root key")
        .intro("It encrypts the other keys. The key shares stay valid.")
        .closed()
        .command(&Command::new("", "operator rotate --root-key"));
    let seal = Editor::new(browser, "seal", "Seal all nodes")
        .title("Seal the cluster")
        .intro("All nodes discard their keys and serve no requests until key holders unseal them, even with auto-unseal.")
        .closed()
        .confirm(&cluster)
        .command(&Command::new("", "operator seal"))
        .failed(failure.as_ref());
    let page = Page::new("Seal and keys")
        .button_if(true, "Key holders", "/ui/key-holders")
        .button_if(rights.may(SCHEDULE, "read"), "Key rotation", &generated(SCHEDULE));
    with_failure(page, browser, failure.as_ref(), &["seal"])
        .with(&seal_list(browser, seals.as_ref(), &rights))
        .with(&key_list(keyring.as_ref()))
        .with_if(may(ROTATE), &rotate)
        .with_if(may(ROTATE_ROOT), &rotate_root)
        .with_if(may(SEAL), &seal)
        .show(browser)
}

async fn act(browser: &Browser<'_>, client: Client<'_>, cluster: &str) -> Result<Reply, Failure> {
    let name = browser.form.get("name");
    let (ask, code) = match browser.action() {
        "add" => (Ask::new("POST", SEALS).body(json!({ "name": name })), "ok"),
        "remove" => (Ask::new("DELETE", SEALS).query("name", name), "ok"),
        "rotate" => (Ask::new("POST", ROTATE), "rotated"),
        "rotate-root" => (Ask::new("POST", ROTATE_ROOT), "rotated"),
        "seal" => {
            confirmed(browser, cluster)?;
            client.write(SEAL, json!({})).await?;
            return Ok(redirect("/ui/key-holders"));
        }
        _ => return Err(Failure::no_page()),
    };
    client.send(ask).await?;
    done(HOME, code)
}

fn seal_list(browser: &Browser<'_>, seals: Option<&Json>, rights: &Rights) -> List {
    let empty = "There is no seal, so a restarted node waits for key holders. Add a [[seal]] section to each node's \
        configuration and restart the nodes one at a time. The seal can then be enabled here.";
    let Some(seals) = seals else {
        return List::new("Auto-unseal", empty).denied("sudo", SEALS);
    };
    let row = |seal: &Json| {
        let (name, state) = (plain(&seal["name"]), plain(&seal["state"]));
        let (id, label, capability) = if seal["created_time"].is_null() {
            ("add", "Enable", "update")
        } else {
            ("remove", "Disable", "delete")
        };
        let action = Action::new(browser, id, label).hidden("name", &name);
        Row::new(&name, "")
            .note(&plain(&seal["error"]))
            .tag("", &plain(&seal["type"]))
            .tag(if state == "works" { "good" } else { "warn" }, &state)
            .action_if(may_sudo(rights, SEALS, capability), &action)
    };
    let title = format!("Auto-unseal on node {}", seals["node_id"]);
    List::new(&title, empty).rows(elements(&seals["seals"]).iter().map(row))
}

fn key_list(keyring: Option<&Json>) -> List {
    let list = List::new("Encryption keys", "There are no keys.");
    let Some(keyring) = keyring else {
        return list.denied("read", KEYRING);
    };
    let row = |key: &Json| {
        let row = Row::new(&format!("Term {}", key["term"]), "");
        let row = row.when("installed", time(&key["install_time"]));
        if key["term"] == keyring["term"] {
            return row.tag("good", "active");
        }
        let [state, checked, total, unreadable] =
            ["state", "records_checked", "records_total", "records_unreadable"]
                .map(|name| plain(&keyring[name]));
        row.note(&format!(
            "Re-encryption: {state}, {checked} of {total} records checked, {unreadable} unreadable"
        ))
    };
    list.rows(elements(&keyring["terms_in_use"]).iter().map(row))
}
