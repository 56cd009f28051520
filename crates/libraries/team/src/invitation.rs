//! Invites a person: creates a userpass user with an entity and groups, and a link that sets the first password.

use crate::api::{TeamApi, elements, has_status, read, text, visible_mounts, write};
use crate::people::{alias_owner, internal_group, set_member};
use crate::sessions::revoke_issued;
use data_encoding::HEXLOWER;
use serde_json::{Value as Json, json};
use url::{Url, form_urlencoded};

const DEFAULT_MOUNT: &str = "userpass";
/// Maximum size in bytes of the name of an invited user.
const NAME_BYTES_MAX: usize = 128;
/// Number of entities, such as `ben` and `ben-2`, after which a new one keeps its generated name.
const NAMESAKES_MAX: usize = 100;

pub const PASSWORD_TOO_SHORT: &str = "the new password must have at least 8 characters";

/// Whether the server would refuse a chosen password. In a namespace, it does not say why.
#[must_use]
pub fn is_too_short(password: &str) -> bool {
    password.chars().count() < 8
}

pub struct InvitationRequest<'a> {
    pub name: &'a str,
    /// The path of the userpass mount below `auth/`.
    pub mount: &'a str,
    pub groups: &'a [String],
    pub ttl_s: u64,
    /// Whether an existing user gets a password reset. Otherwise the name is refused.
    pub may_reset: bool,
}

/// No `Debug`: it has the invitation.
pub struct Invited {
    /// Its namespace is empty.
    pub link: InvitationLink,
    /// For a user that existed: what has become of the earlier password and its sessions.
    pub reset: Option<String>,
    pub expire_time: String,
}

/// The parts of a link. Only the code is secret. It is in the fragment, which browsers do not send.
pub struct InvitationLink {
    pub namespace: String,
    pub mount: String,
    pub user: String,
    pub code: String,
}

impl InvitationLink {
    #[must_use]
    pub fn url(&self, origin: &str) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.append_pair("user", &self.user);
        if self.mount != DEFAULT_MOUNT {
            query.append_pair("mount", &self.mount);
        }
        if !self.namespace.is_empty() {
            query.append_pair("in", &self.namespace);
        }
        format!("{}/ui/welcome?{}#{}", origin.trim_end_matches('/'), query.finish(), self.code)
    }

    #[must_use]
    pub fn parse(link: &str) -> Option<Self> {
        let url = Url::parse(link.trim()).ok()?;
        let part = |wanted: &str| {
            url.query_pairs().find(|(name, _)| name == wanted).map(|(_, value)| value.into_owned())
        };
        Some(Self {
            namespace: part("in").unwrap_or_default(),
            mount: part("mount").unwrap_or_else(|| DEFAULT_MOUNT.to_owned()),
            user: part("user")?,
            code: url.fragment().filter(|code| !code.is_empty())?.to_owned(),
        })
    }
}

/// The fields that set a new invitation, and its code.
fn new_invitation<A: TeamApi>(ttl_s: u64) -> Result<(Json, String), A::Error> {
    let mut bytes = [0; 20];
    getrandom::fill(&mut bytes).map_err(|why| A::refusal("", &why.to_string()))?;
    let code = HEXLOWER.encode(&bytes);
    Ok((json!({ "password": code, "invitation_ttl": ttl_s }), code))
}

/// The login name in the form in which userpass stores it.
pub fn invited_name<A: TeamApi>(given: &str) -> Result<String, A::Error> {
    let name = given.to_lowercase();
    let is_allowed = |c: char| c.is_alphanumeric() || "._-@".contains(c);
    let is_valid = name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed);
    if !is_valid || name.len() > NAME_BYTES_MAX {
        let text = "must begin with a letter or digit, and have at most 128 of these and . _ - @";
        return Err(A::refusal("name", text));
    }
    Ok(name)
}

/// Invites a person. For an existing user, this is a password reset.
pub async fn invite<A: TeamApi>(
    api: &A,
    asked: &InvitationRequest<'_>,
) -> Result<Invited, A::Error> {
    let (name, mount) = (invited_name::<A>(asked.name)?, asked.mount.trim_matches('/'));
    let groups: Vec<_> =
        asked.groups.iter().map(|it| format!("identity/group/name/{it}")).collect();
    let mut group_ids = Vec::new();
    for group in &groups {
        group_ids.push(internal_group(api, group, true).await?["id"].take());
    }
    let accessor = userpass_accessor(api, mount).await?;
    let user_path = format!("auth/{mount}/users/{name}");
    let user = match read(api, &user_path).await {
        // Somebody who may only set passwords.
        Err(error) if has_status::<A>(&error, 403) && groups.is_empty() => Some(Json::Null),
        found => found?,
    };
    let is_reset = user.is_some();
    if is_reset && !asked.may_reset {
        return Err(A::refusal("name", "is taken; that user's page can reset the password"));
    }
    if !is_reset || !groups.is_empty() {
        let known = alias_owner(api, "entity", &accessor, &name).await?;
        if let Some(entity) = &known {
            check_reusable::<A>(entity, &accessor, is_reset)?;
        }
        if let Some(user) = &user {
            check_has_only::<A>(&group_ids, user, known.as_ref().unwrap_or(&Json::Null))?;
        }
        if !is_reset {
            // Nobody gets this code. The real invitation comes last, when it can be bound to the entity.
            write(api, &user_path, new_invitation::<A>(asked.ttl_s)?.0).await?;
        }
        let id = match known {
            Some(entity) => text(&entity["id"]).to_owned(),
            None => create_entity(api, &accessor, &name).await?,
        };
        for group in &groups {
            set_member(api, group, ("entity", &id), true).await?;
        }
    }
    let (fields, code) = new_invitation::<A>(asked.ttl_s)?;
    let answer = write(api, &format!("{user_path}/password"), fields).await?;
    let Some(expire_time) = answer["invitation_expire_time"].as_str().map(str::to_owned) else {
        let text = "this server has no invitations, and has set a random password; upgrade it";
        return Err(A::refusal("", text));
    };
    let reset = if is_reset { Some(sign_out(api, (mount, &accessor), &name).await) } else { None };
    let link =
        InvitationLink { namespace: String::new(), mount: mount.to_owned(), user: name, code };
    Ok(Invited { link, reset, expire_time })
}

/// A link that was meant for a new colleague must not log in as a namesake who has further rights.
fn check_has_only<A: TeamApi>(groups: &[Json], user: &Json, entity: &Json) -> Result<(), A::Error> {
    let policies = [&user["token_policies"], &entity["policies"]].into_iter().flat_map(elements);
    if elements(&entity["direct_group_ids"]).iter().all(|id| groups.contains(id))
        && policies.map(text).all(|name| name == "default")
    {
        return Ok(());
    }
    let text = "is taken by a user with other rights. Choose another name for a new person. \
        To reset this user's password, name no group. To add a group, use `holdfast user join`";
    Err(A::refusal("name", text))
}

/// Revokes the sessions of a password that was reset, because it may have been stolen. Returns a sentence about the outcome.
async fn sign_out<A: TeamApi>(api: &A, (mount, accessor): (&str, &str), name: &str) -> String {
    let login = format!("auth/{mount}/login/");
    let revoked = async {
        let Some(entity) = alias_owner(api, "entity", accessor, name).await? else { return Ok(0) };
        revoke_issued(api, text(&entity["id"]), |path| path.contains(&login)).await
    };
    let sessions = match revoked.await {
        Ok(count) => format!("Sessions revoked: {count}."),
        Err(error) => format!("Its sessions were NOT revoked: {}", A::describe(&error).1),
    };
    format!("The user existed, and the earlier password no longer works. {sessions}")
}

/// Enables the default mount if it is missing.
async fn userpass_accessor<A: TeamApi>(api: &A, mount: &str) -> Result<String, A::Error> {
    let key = format!("{mount}/");
    let mut found = visible_mounts(api).await?["auth"][&key].clone();
    if found.is_null() && mount == DEFAULT_MOUNT {
        write(api, "sys/auth/userpass", json!({ "type": "userpass" })).await.map(drop).or_else(
            // Another invitation has just enabled it.
            |error| if has_status::<A>(&error, 400) { Ok(()) } else { Err(error) },
        )?;
        found = visible_mounts(api).await?["auth"][&key].clone();
    }
    if found["type"] != "userpass" {
        return Err(A::refusal("mount", "is not a userpass auth method in which you have rights"));
    }
    Ok(text(&found["accessor"]).to_owned())
}

/// A new user must not get the rights of an earlier one. An entity that nobody has logged in to was prepared for it.
fn check_reusable<A: TeamApi>(
    entity: &Json,
    accessor: &str,
    is_reset: bool,
) -> Result<(), A::Error> {
    let was_used =
        |alias: &Json| alias["mount_accessor"] == accessor && alias["metadata"].is_object();
    let problem = if entity["disabled"] == true {
        "belongs to a disabled entity"
    } else if !is_reset && elements(&entity["aliases"]).iter().any(was_used) {
        "belongs to the entity of a deleted user, whose rights the new one would get"
    } else {
        return Ok(());
    };
    let id = text(&entity["id"]);
    Err(A::refusal("name", &format!("{problem}; `holdfast user offboard {id}` frees the name")))
}

/// Creates the entity of a user, with a name that no other has had: policy templates can contain it.
pub(crate) async fn create_entity<A: TeamApi>(
    api: &A,
    accessor: &str,
    name: &str,
) -> Result<String, A::Error> {
    write(api, "identity/entity-alias", json!({ "name": name, "mount_accessor": accessor }))
        .await?;
    // The response is empty if a login has just created the alias.
    let entity = alias_owner(api, "entity", accessor, name).await?;
    let entity = entity.ok_or_else(|| A::refusal("", "the user's new entity was deleted"))?;
    let id = text(&entity["id"]);
    for number in 1..=NAMESAKES_MAX {
        let free = if number == 1 { name.to_owned() } else { format!("{name}-{number}") };
        match write(api, &format!("identity/entity/id/{id}"), json!({ "name": free })).await {
            Err(error) if A::describe(&error).1.contains("name is already in use") => {}
            // Without the right to rename it, it is still found and shown by its login name.
            Err(error) if !has_status::<A>(&error, 403) => return Err(error),
            _ => break,
        }
    }
    Ok(id.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_keeps_its_parts_and_has_the_code_only_in_the_fragment() {
        let parts = |link: InvitationLink| [link.namespace, link.mount, link.user, link.code];
        for [namespace, mount] in [["", "userpass"], ["a&b/c", "staff/#1"]] {
            let wanted = [namespace, mount, "zoë@acme.test", "c0de"].map(str::to_owned);
            let [namespace, mount, user, code] = wanted.clone();
            let url = InvitationLink { namespace, mount, user, code }.url("https://h:8200/");
            assert_eq!(url.split_once('#').unwrap().1, "c0de");
            assert_eq!(parts(InvitationLink::parse(&url).unwrap()), wanted);
        }
        assert!(InvitationLink::parse("https://h/ui/welcome?user=ben").is_none());
    }
}
