//! Invites and offboards people.

use super::PAGE;
use crate::admin::calls::{optional, time};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Editor, Facts, Input, List, Note, Page, Row};
use crate::reply::Reply;
use crate::text::When;
use holdfast_team::{ExposedSecret, InvitationRequest, Offboarding};

/// For how long an invitation is valid, in seconds.
const TTLS: [(&str, &str); 3] = [("259200", "3 days"), ("3600", "1 hour"), ("604800", "7 days")];
/// Number of groups that the form suggests.
const SUGGESTED: usize = 100;

pub(super) async fn invitation_form<'a>(
    browser: &'a Browser<'_>,
    client: Client<'_>,
) -> Result<Editor<'a>, Failure> {
    let mut groups = optional(client.list("identity/group/name").await)?.unwrap_or_default();
    groups.truncate(SUGGESTED);
    let group = Input::text("group", "Groups").value(browser.query.get("group")).suggest(&groups);
    Ok(Editor::new(browser, "invite", "Make the link")
        .title("Invite")
        .intro("The person chooses a password with a one-time link.")
        .input(Input::text("name", "Login name").required())
        .input(group.help("Separate several with commas."))
        .input(Input::choice("ttl", "Valid for", &TTLS)))
}

pub(super) fn reset_form<'a>(browser: &'a Browser<'_>) -> Editor<'a> {
    Editor::new(browser, "invite", "Make the link")
        .title("Reset the password")
        .closed()
        .intro("The current password and its sessions stop working, and the user chooses a new one with a one-time link.")
        .input(Input::choice("ttl", "Valid for", &TTLS))
}

pub(super) async fn invite(
    browser: &Browser<'_>,
    client: Client<'_>,
    mount: &str,
    name: &str,
    may_reset: bool,
) -> Result<Reply, Failure> {
    let groups = browser.form.get("group").split(',').map(str::trim);
    let groups: Vec<String> = groups.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    let ttl_s =
        browser.form.get("ttl").parse().map_err(|_| Failure::field("ttl", "is required"))?;
    let asked = InvitationRequest { name, mount, groups: &groups, ttl_s, may_reset };
    let mut invited = holdfast_team::invite(&client, &asked).await?;
    client.namespace.trim_matches('/').clone_into(&mut invited.link.namespace);
    let facts = Facts::new("")
        .copy("Link", &invited.link.url(&browser.origin()))
        .when("Expires", time(&invited.expire_time.as_str().into()))
        .text("Groups", &groups.join(", "));
    let reset = Note::new("warn", invited.reset.as_deref().unwrap_or_default());
    Page::new(&format!("Invitation for {}", invited.link.user))
        .under("Users", PAGE)
        .intro("Send this link to the person. It works once, and is not shown again.")
        .with_if(invited.reset.is_some(), &reset)
        .with(&facts)
        .show(browser)
}

pub(super) fn offboarding_form<'a>(browser: &'a Browser<'_>, name: &str) -> Editor<'a> {
    Editor::new(browser, "offboard", "Offboard")
        .title("Offboard")
        .closed()
        .intro("Ends the person's access at once, and lists the secrets to change. It removes the groups, tokens, leases and userpass users.")
        .confirm(name)
}

pub(super) async fn offboard(
    browser: &Browser<'_>,
    client: Client<'_>,
    entity: &str,
) -> Result<Reply, Failure> {
    let namespace = format!("{}/", client.namespace.trim_matches('/'));
    let person = Offboarding::find(&client, entity).await?;
    let done = person.run(&client, namespace.trim_start_matches('/')).await?;
    let summary = format!(
        "{} has no access any more. Memberships removed: {}. Tokens revoked: {}. Leases revoked: {}.",
        done.name, done.groups, done.tokens, done.leases
    );
    let mut page = Page::new(&done.name)
        .under("Users", PAGE)
        .tag("offboarded")
        .with(&Note::new("good", &summary));
    for (lease, why) in &done.failed {
        page = page.with(&Note::new("bad", &format!("The lease {lease} is not revoked: {why}")));
    }
    let partly = Note::new("warn", "The person may have reached more than this list has.");
    let unread = if done.reads_complete { "no read in the audit log" } else { "reads unknown" };
    let row = |secret: &ExposedSecret| match secret.last_read.as_deref().and_then(When::parse) {
        Some(time) => Row::new(&secret.path, "").when("read", Some(time)),
        None => Row::new(&secret.path, "").tag("", unread),
    };
    let notes = done.not_examined.iter().map(|note| ("Note", note.as_str()));
    let notes =
        notes.fold(Facts::new("Not examined"), |facts, (label, note)| facts.text(label, note));
    page.with_if(!done.complete, &partly)
        .with(&List::new("Secrets to change", "None are known.").rows(done.secrets.iter().map(row)))
        .with_if(!done.not_examined.is_empty(), &notes)
        .show(browser)
}
