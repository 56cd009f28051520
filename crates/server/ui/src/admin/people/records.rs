//! The pages of entities and groups.

use super::grants::Grants;
use super::{PAGE, address, aliases, lifecycle, members, section};
use crate::admin::calls::{check_new, component, may_create, optional, text, time};
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{
    Editor, Facts, Input, Listing, Note, Page, Rights, Row, confirmed, correctable, done, edited,
    generated, lines,
};
use crate::reply::Reply;
use crate::text::plain;
use holdfast_team::{Among, REACH, find_entity, login_name};
use serde_json::{Value as Json, json};

/// What differs between entities and groups.
pub(super) struct Kind {
    /// As in the paths of the API.
    pub(super) word: &'static str,
    title: &'static str,
    intro: &'static str,
    /// What deleting the record causes.
    without_record: &'static str,
    /// What deleting an alias causes.
    pub(super) without_alias: &'static str,
}

pub(super) static ENTITY: Kind = Kind {
    word: "entity",
    title: "Entities",
    intro: "An entity is one person or service, with an alias for each auth method. The first login creates it.",
    without_record: "Its tokens stop working, and its aliases and memberships are deleted. A later login creates a new entity: to keep somebody out, disable the entity instead.",
    without_alias: "The next login with this name creates a new entity, without these policies and groups.",
};

pub(super) static GROUP: Kind = Kind {
    word: "group",
    title: "Groups",
    intro: "The members of a group get its policies, also in the tokens that they already have.",
    without_record: "Its members lose its policies at once.",
    without_alias: "All members leave the group.",
};

impl Kind {
    pub(super) fn below(&self, key: &str) -> String {
        format!("identity/{}/{key}", self.word)
    }

    pub(super) fn path(&self, id: &str) -> String {
        self.below(&format!("id/{id}"))
    }

    fn is_group(&self) -> bool {
        self.word == GROUP.word
    }

    fn list_address(&self) -> String {
        format!("{PAGE}/{}", self.title.to_lowercase())
    }
}

/// The record with the name or ID that the user has typed into a field.
pub(super) async fn find(
    client: Client<'_>,
    kind: &Kind,
    field: &str,
    given: &str,
) -> Result<Json, Failure> {
    if given.is_empty() {
        return Err(Failure::field(field, "is required"));
    }
    let mut id = None;
    if kind.word == ENTITY.word {
        id = match find_entity(&client, given, Among::EnabledFirst).await {
            // The user may read entities, but not list their aliases.
            Err(failure) if failure.is_denied() => None,
            found => found?,
        };
    }
    for key in if id.is_some() { &["id"][..] } else { &["name", "id"] } {
        let path = kind.below(&format!("{key}/{}", id.as_deref().unwrap_or(given)));
        if let Some(found) = optional(client.read(&path).await)? {
            return Ok(found);
        }
    }
    let text = format!("is not the name or ID of any {} that you may read", kind.word);
    Err(Failure::field(field, &text))
}

/// Such as `ann at auth/userpass/`. Entities that a login has created have no other telling name.
pub(super) fn logins(record: &Json) -> String {
    let login =
        |alias: &Json| format!("{} at {}", text(&alias["name"]), text(&alias["mount_path"]));
    let logins: Vec<String> = aliases::of(record).into_iter().map(login).collect();
    logins.join(", ")
}

pub(super) async fn list(
    browser: &Browser<'_>,
    client: Client<'_>,
    kind: &Kind,
) -> Result<Reply, Failure> {
    let name = browser.form.trimmed("name");
    let found = match browser.action() {
        "create" => create(browser, client, kind).await,
        "find" => find(client, kind, "name", name).await,
        _ => Ok(Json::Null),
    };
    let failure = match correctable(found)? {
        Ok(Json::Null) => None,
        Ok(record) => {
            let code = if browser.action() == "create" { "made" } else { "" };
            return done(&address(kind.word, text(&record["id"])), code);
        }
        Err(failure) => Some(failure),
    };
    let listing = Listing::fetch(browser, &kind.below("id")).await?;
    let creates = may_create(client, &kind.below("name"), &[]).await;
    let mut ids: Vec<&String> = listing.names.iter().collect();
    ids.sort_by_key(|id| login_name(&listing.info[id.as_str()]).to_lowercase());
    let rows = ids.into_iter().map(|id| {
        let info = &listing.info[id];
        let members = info["num_member_entities"].as_u64().map(|count| match count {
            1 => "1 entity".to_owned(),
            count => format!("{count} entities"),
        });
        Row::new(
            Some(login_name(info)).filter(|name| !name.is_empty()).unwrap_or(id),
            &address(kind.word, id),
        )
        .note(&logins(info))
        .tag("", &members.unwrap_or_default())
    });
    let mut form = Editor::new(browser, "create", "Create")
        .title(&format!("New {}", kind.word))
        .input(Input::text("name", "Name").required())
        .input(Input::area("policies", "Policies", 2).help("One on each line."));
    if kind.is_group() {
        let types = [("internal", "Chosen here"), ("external", "From an auth method")];
        form = form.input(Input::choice("type", "Members", &types));
    }
    let finder = Editor::new(browser, "find", "Open")
        .title("Find")
        .input(Input::text("name", "Name or ID").required())
        .failed(failure.as_ref());
    let empty = format!("There are no {}.", kind.title.to_lowercase());
    section(kind.title)
        .intro(kind.intro)
        .with(&listing.list("", &empty).rows(rows))
        .beside_if(creates, &form.failed(failure.as_ref()))
        .beside_if(true, &finder)
        .show(browser)
}

async fn create(browser: &Browser<'_>, client: Client<'_>, kind: &Kind) -> Result<Json, Failure> {
    let form = &browser.form;
    let name = form.trimmed("name");
    if name.is_empty() {
        return Err(Failure::field("name", "is required"));
    }
    let path = kind.below(&format!("name/{name}"));
    check_new(client, &path, "name").await?;
    let mut body = json!({ "policies": lines(form.get("policies")) });
    if kind.is_group() {
        body["type"] = json!(form.get("type"));
    }
    match client.write(&path, body).await?["data"].take() {
        // Only the response about a new record has data.
        Json::Null => Err(Failure::field(
            "name",
            "was created by somebody else at the same time: check its policies",
        )),
        record => Ok(record),
    }
}

pub(super) async fn show(
    browser: &Browser<'_>,
    client: Client<'_>,
    kind: &Kind,
) -> Result<Reply, Failure> {
    let id = component(browser.query.get("id")).map_err(|_| Failure::no_page())?;
    let record = client.read(&kind.path(id)).await?;
    let path = kind.path(text(&record["id"]));
    let mut failure = None;
    if browser.is_post {
        match correctable(change(browser, client, kind, &record).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let failure = failure.as_ref();
    let rights = Rights::ask(client, &[path.as_str(), REACH]).await;
    let may_write = rights.may_write(&path);
    let name = login_name(&record);
    let is_disabled = record["disabled"] == true;
    let mut page = Page::new(name).under(kind.title, &kind.list_address()).tag(if is_disabled {
        "disabled"
    } else {
        text(&record["type"])
    });
    if let Some(failure) = failure.filter(|_| matches!(browser.action(), "leave" | "remove")) {
        page = page.with(&Note::new("bad", &failure.text()));
    }
    if kind.is_group() {
        page = members::members_of(browser, page, (&record, may_write), failure).await?;
    } else {
        let grants = grants_of(client, &record).await?;
        page = grants.show(client, page).await?;
        page =
            members::groups_of(browser, page, (&record, grants.groups.as_slice()), failure).await?;
    }
    if record["type"] != "internal" {
        page = aliases::show(browser, page, (kind, &record), failure).await?;
    }
    with_forms(browser, page, (kind, &record), &rights, failure).show(browser)
}

/// Adds the narrow column to a record's page.
fn with_forms(
    browser: &Browser<'_>,
    page: Page,
    (kind, record): (&Kind, &Json),
    rights: &Rights,
    failure: Option<&Failure>,
) -> Page {
    let (id, name) = (text(&record["id"]), text(&record["name"]));
    let path = kind.path(id);
    let may_write = rights.may_write(&path);
    let is_disabled = record["disabled"] == true;
    let policies = plain(&record["policies"]);
    let facts = Facts::new("")
        .copy("ID", id)
        .text("Policies", if may_write { "" } else { policies.as_str() })
        .text("Metadata", &plain(&record["metadata"]))
        .when("Created", time(&record["creation_time"]))
        .link("More", "All settings", &generated(&path));
    let edit = Editor::new(browser, "edit", "Save")
        .title("Edit")
        .tracks("name", name)
        .tracks("policies", &policies)
        .input(Input::text("name", "Name").value(name).required())
        .input(Input::area("policies", "Policies", 2).value(&policies).help("One on each line."))
        .failed(failure);
    let delete = Editor::new(browser, "delete", &format!("Delete the {}", kind.word))
        .title("Delete")
        .closed()
        .intro(kind.without_record)
        .confirm(name)
        .failed(failure);
    page.beside_if(may_write, &edit)
        .beside_if(may_write && !kind.is_group(), &switch(browser, is_disabled).failed(failure))
        .beside_if(true, &facts)
        .beside_if(
            may_write && !kind.is_group() && rights.may(REACH, "sudo"),
            &lifecycle::offboarding_form(browser, login_name(record)).failed(failure),
        )
        .beside_if(rights.may(&path, "delete"), &delete)
}

/// The form that disables or enables an entity.
pub(super) fn switch<'a>(browser: &'a Browser<'_>, is_disabled: bool) -> Editor<'a> {
    if is_disabled {
        Editor::new(browser, "enable", "Enable")
            .intro("Logins and tokens that have not expired work again.")
    } else {
        Editor::new(browser, "disable", "Disable")
            .intro("Refuses all logins and tokens of this person at once, with every auth method, until you enable them again.")
    }
}

/// The policies of an entity, with those that its userpass logins add.
async fn grants_of(client: Client<'_>, entity: &Json) -> Result<Grants, Failure> {
    let mut grants = Grants::default();
    grants.add_entity(client, entity).await?;
    for alias in aliases::of(entity) {
        let (mount, name) = (text(&alias["mount_path"]), text(&alias["name"]));
        let mut user = None;
        if alias["mount_type"] == "userpass" && component(name).is_ok() {
            user = optional(client.read(&format!("{mount}users/{name}")).await)?;
        }
        match user {
            Some(user) => grants.add_user(&user, &format!("logging in as {name} at {mount}")),
            None => grants.gap(&format!("A login at {mount} adds those of its user or role.")),
        }
    }
    Ok(grants)
}

async fn change(
    browser: &Browser<'_>,
    client: Client<'_>,
    kind: &Kind,
    record: &Json,
) -> Result<Reply, Failure> {
    let (id, form) = (text(&record["id"]), &browser.form);
    let path = kind.path(id);
    match (browser.action(), kind.is_group()) {
        ("edit", _) => {
            let mut body = json!({});
            if let Some(name) = edited(form, "name", text(&record["name"]))? {
                if name.is_empty() || name != name.trim() {
                    return Err(Failure::field(
                        "name",
                        "must not be empty, or begin or end with a space",
                    ));
                }
                body["name"] = json!(name);
            }
            if let Some(policies) = edited(form, "policies", &plain(&record["policies"]))? {
                body["policies"] = json!(lines(&policies));
            }
            if body == json!({}) {
                return done(&browser.here(), "same");
            }
            client.write(&path, body).await?;
        }
        (action @ ("disable" | "enable"), false) => {
            let body = json!({ "disabled": action == "disable" });
            client.write(&path, body).await?;
        }
        ("join", false) => {
            let group = find(client, &GROUP, "group", form.trimmed("group")).await?;
            members::join(client, id, &group).await?;
        }
        ("offboard", false) => {
            confirmed(browser, login_name(record))?;
            return lifecycle::offboard(browser, client, id).await;
        }
        ("leave", false) => members::leave(browser, client, id).await?,
        ("add" | "remove", true) => members::change(browser, client, id).await?,
        ("alias", _) => aliases::add(browser, client, kind, record).await?,
        (action, _) if action.starts_with(aliases::DELETE) => {
            aliases::delete(browser, client, kind, record).await?;
        }
        ("delete", _) => {
            confirmed(browser, text(&record["name"]))?;
            client.delete(&path).await?;
            return done(&kind.list_address(), "gone");
        }
        _ => return Err(Failure::no_page()),
    }
    done(&browser.here(), "stored")
}
