//! Users of the userpass auth method. Groups and disabling belong to a user's entity.

use super::grants::Grants;
use super::records::{ENTITY, GROUP, find, switch};
use super::{Method, PAGE, address, aliases, lifecycle, members, methods, section};
use crate::admin::calls::{check_new, component, may_create, optional, text};
use crate::admin::leases;
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{
    Editor, Facts, Input, List, Listing, Note, Page, Rights, Row, confirmed, correctable, done,
    edited, generated, lines, url,
};
use crate::reply::Reply;
use crate::text::plain;
use holdfast_team::REACH;
use serde_json::{Value as Json, json};

const ALIAS: &str = "identity/entity-alias";

async fn mounts(client: Client<'_>) -> Result<Vec<Method>, Failure> {
    let mut mounts = methods(client).await?;
    mounts.retain(|method| method.kind == "userpass");
    Ok(mounts)
}

fn list_address(mount: &Method) -> String {
    url(PAGE, &[("mount", mount.path.as_str())])
}

fn user_address(mount: &Method, name: &str) -> String {
    let page = format!("{PAGE}/user");
    url(&page, &[("mount", mount.path.as_str()), ("name", name)])
}

pub(super) async fn list(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mounts = mounts(client).await?;
    let wanted = browser.query.get("mount");
    let page = section("Users");
    let mount = mounts.iter().find(|mount| wanted.is_empty() || mount.path == wanted);
    let mut failure = None;
    if browser.action() == "invite" && (mount.is_some() || wanted.is_empty()) {
        let (path, name) = (mount.map_or("userpass", |it| &it.path), browser.form.trimmed("name"));
        match correctable(lifecycle::invite(browser, client, path, name, false).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let invitation = lifecycle::invitation_form(browser, client).await?.failed(failure.as_ref());
    let Some(mount) = mount else {
        let enabling = "sys/auth/userpass";
        let enables = Rights::ask(client, &[enabling]).await.may(enabling, "sudo");
        let empty = "There is no userpass auth method here that you have rights in.";
        return page
            .button_if(enables, "Enable an auth method", "/ui/admin/auth?new")
            .with(&List::new("", empty))
            .beside_if(enables && wanted.is_empty(), &invitation)
            .show(browser);
    };
    if browser.action() == "create" {
        match correctable(create(browser, client, mount).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    if browser.action() == "find" {
        return done(&user_address(mount, browser.form.trimmed("name")), "");
    }
    let below = format!("auth/{}/users", mount.path);
    let listing = Listing::fetch(browser, &below).await?;
    let creates = may_create(client, &below, &listing.names).await;
    let rows = listing.names.iter().map(|name| Row::new(name, &user_address(mount, name)));
    let form = Editor::new(browser, "create", "Create")
        .title("New user with a password")
        .input(Input::text("name", "Name").required())
        .input(Input::text("password", "Password").secret().required())
        .input(Input::area("token_policies", "Policies", 2).help("One on each line."))
        .failed(failure.as_ref());
    let finder = Editor::new(browser, "find", "Open")
        .title("Find")
        .input(Input::text("name", "Name").required());
    let others = mounts
        .iter()
        .filter(|other| other.path != mount.path)
        .map(|other| Row::new(&other.path, &list_address(other)));
    page.intro(&format!("People who log in with a password at auth/{}/.", mount.path))
        .with(&listing.list("", "There are no users.").rows(rows))
        .beside_if(creates, &invitation)
        .beside_if(creates, &form)
        .beside_if(true, &finder)
        .beside_if(mounts.len() > 1, &List::new("Other userpass mounts", "").rows(others))
        .show(browser)
}

async fn create(
    browser: &Browser<'_>,
    client: Client<'_>,
    mount: &Method,
) -> Result<Reply, Failure> {
    let form = &browser.form;
    let name = component(form.trimmed("name"))?;
    let path = format!("auth/{}/users/{name}", mount.path);
    check_new(client, &path, "name").await?;
    let policies = lines(form.get("token_policies"));
    let body = json!({ "password": password(browser)?, "token_policies": policies });
    client.write(&path, body).await?;
    done(&user_address(mount, name), "made")
}

fn password<'a>(browser: &'a Browser<'_>) -> Result<&'a str, Failure> {
    match browser.form.get("password") {
        "" => Err(Failure::field("password", "is required")),
        password => Ok(password),
    }
}

struct User<'a> {
    mount: &'a Method,
    name: String,
    path: String,
    /// `None` if they may not be read, as by somebody who may only set the password.
    settings: Option<Json>,
    /// Null before the first login, and `None` if it may not be looked up.
    entity: Option<Json>,
}

pub(super) async fn show(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mounts = mounts(client).await?;
    let mount = mounts
        .iter()
        .find(|mount| mount.path == browser.query.get("mount"))
        .ok_or_else(Failure::no_page)?;
    let name = component(browser.query.trimmed("name"))?.to_lowercase();
    let path = format!("auth/{}/users/{name}", mount.path);
    let settings = match client.read(&path).await {
        Err(failure) if failure.is_denied() => None,
        read => Some(read?),
    };
    let entity = optional(aliases::owner(client, &ENTITY, &mount.accessor, &name).await)?;
    let user = User { mount, name, path, settings, entity };
    let mut failure = None;
    if browser.is_post {
        match correctable(user.change(browser, client).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let page = user.rights(browser, client, failure.as_ref()).await?;
    user.forms(browser, client, page, failure.as_ref()).await.show(browser)
}

impl User<'_> {
    fn entity_id(&self) -> &str {
        self.entity.as_ref().map_or("", |entity| text(&entity["id"]))
    }

    /// One on each line.
    fn policies(&self) -> String {
        self.settings.as_ref().map_or_else(String::new, |user| plain(&user["token_policies"]))
    }

    fn is_disabled(&self) -> bool {
        self.entity.as_ref().is_some_and(|entity| entity["disabled"] == true)
    }

    /// The page with the user's effective policies and groups.
    async fn rights(
        &self,
        browser: &Browser<'_>,
        client: Client<'_>,
        failure: Option<&Failure>,
    ) -> Result<Page, Failure> {
        let mut page = Page::new(&self.name)
            .under("Users", &list_address(self.mount))
            .tag(if self.is_disabled() { "disabled" } else { "" });
        if let Some(failure) = failure.filter(|_| browser.action() == "leave") {
            page = page.with(&Note::new("bad", &failure.text()));
        }
        let mut grants = Grants::default();
        match &self.settings {
            Some(settings) => grants.add_user(settings, "the user"),
            None => grants.gap(&format!("You may not read {}.", self.path)),
        }
        let Some(entity) = &self.entity else {
            grants.gap("You may not look up the user's entity at identity/lookup/entity.");
            return grants.show(client, page).await;
        };
        grants.add_entity(client, entity).await?;
        page = grants.show(client, page).await?;
        members::groups_of(browser, page, (entity, grants.groups.as_slice()), failure).await
    }

    async fn forms(
        &self,
        browser: &Browser<'_>,
        client: Client<'_>,
        page: Page,
        failure: Option<&Failure>,
    ) -> Page {
        let id = self.entity_id();
        let entity_path = ENTITY.path(if id.is_empty() { "+" } else { id });
        let password_path = format!("{}/password", self.path);
        let policies_path = format!("{}/policies", self.path);
        let logins = format!("auth/{}/login/{}", self.mount.path, self.name);
        let logins_path = format!("sys/leases/lookup/{logins}/");
        let paths: [&str; 6] =
            [&self.path, &entity_path, &password_path, &policies_path, &logins_path, REACH];
        let rights = Rights::ask(client, &paths).await;
        let policies = self.policies();
        let field = Input::area("token_policies", "Policies of the user", 2)
            .value(&policies)
            .help("One on each line. They apply from the next login.");
        let edit = Editor::new(browser, "edit", "Save")
            .tracks("token_policies", &policies)
            .input(field)
            .failed(failure);
        let password = Editor::new(browser, "password", "Set the password")
            .input(Input::text("password", "New password").secret().required())
            .failed(failure);
        let entity = self.entity.as_ref().map_or("", |entity| text(&entity["name"]));
        let tokens = if rights.may(&logins_path, "list") { "See or revoke" } else { "" };
        let facts = Facts::new("")
            .link("Entity", entity, &address(ENTITY.word, id))
            .link("Tokens from logins", tokens, &leases::address(&logins))
            .link("More", "All settings", &generated(&self.path));
        let delete = Editor::new(browser, "delete", "Delete the user")
            .title("Delete")
            .closed()
            .intro("Tokens of the user stay valid until they expire. The entity stays, so a new user with this name gets its policies and groups. To end a person's access, offboard the person instead.")
            .confirm(&self.name)
            .failed(failure);
        let is_readable = self.settings.is_some();
        let switches = self.entity.is_some() && rights.may_write(&entity_path);
        let edits = rights.may_write(&policies_path) || rights.may(&self.path, "update");
        let sets = rights.may_write(&password_path) || rights.may(&self.path, "update");
        page.beside_if(is_readable && edits, &edit)
            .beside_if(
                rights.may_write(&password_path),
                &lifecycle::reset_form(browser).failed(failure),
            )
            .beside_if(sets, &password)
            .beside_if(switches, &switch(browser, self.is_disabled()).failed(failure))
            .beside_if(is_readable, &facts)
            .beside_if(
                switches && rights.may(REACH, "sudo"),
                &lifecycle::offboarding_form(browser, &self.name).failed(failure),
            )
            .beside_if(rights.may(&self.path, "delete"), &delete)
    }

    async fn change(&self, browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
        let form = &browser.form;
        match browser.action() {
            "edit" => {
                let Some(policies) = edited(form, "token_policies", &self.policies())? else {
                    return done(&browser.here(), "same");
                };
                let body = json!({ "token_policies": lines(&policies) });
                self.write(client, "policies", body).await?;
            }
            "password" => {
                let body = json!({ "password": password(browser)? });
                self.write(client, "password", body).await?;
            }
            action @ ("disable" | "enable") => {
                let path = ENTITY.path(&self.ensure_entity(client).await?);
                let body = json!({ "disabled": action == "disable" });
                client.write(&path, body).await?;
            }
            "join" => {
                let group = find(client, &GROUP, "group", form.trimmed("group")).await?;
                let id = self.ensure_entity(client).await?;
                members::join(client, &id, &group).await?;
            }
            "invite" => {
                return lifecycle::invite(browser, client, &self.mount.path, &self.name, true)
                    .await;
            }
            "offboard" => {
                confirmed(browser, &self.name)?;
                let id = self.ensure_entity(client).await?;
                return lifecycle::offboard(browser, client, &id).await;
            }
            "leave" => members::leave(browser, client, self.entity_id()).await?,
            "delete" => {
                confirmed(browser, &self.name)?;
                client.delete(&self.path).await?;
                return done(&list_address(self.mount), "gone");
            }
            _ => return Err(Failure::no_page()),
        }
        done(&browser.here(), "stored")
    }

    /// Writes to the route for one setting, or to the user's own if policies allow only that.
    async fn write(&self, client: Client<'_>, setting: &str, body: Json) -> Result<(), Failure> {
        let narrow = format!("{}/{setting}", self.path);
        let rights = Rights::ask(client, &[narrow.as_str()]).await;
        let path = if rights.may_write(&narrow) { &narrow } else { &self.path };
        client.write(path, body).await.map(drop)
    }

    /// The ID of the user's entity. Before the first login, this creates it.
    async fn ensure_entity(&self, client: Client<'_>) -> Result<String, Failure> {
        if !self.entity_id().is_empty() {
            return Ok(self.entity_id().to_owned());
        }
        let body = json!({ "name": self.name, "mount_accessor": self.mount.accessor });
        client.write(ALIAS, body).await?;
        // The response is empty if a login has just created the alias.
        let entity = aliases::owner(client, &ENTITY, &self.mount.accessor, &self.name).await?;
        Ok(text(&entity["id"]).to_owned())
    }
}
