//! Users and their access keys.

use super::{Account, Error, Key, Parameters, Service, add_tags, parameters, xml};
use zeroize::Zeroizing;

/// Maximum number of access keys per IAM user, set by AWS. Rotation deletes a key to make room.
const KEYS_MAX: usize = 2;

/// A user to create. Nobody else may use the name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewUser {
    /// The name.
    pub name: String,
    /// The path; empty for `/`.
    pub path: String,
    /// The ARN of a policy that limits the user; empty for none.
    pub boundary: String,
    /// ARNs of policies.
    pub policies: Vec<String>,
    /// A further policy as JSON; empty for none.
    pub own_policy: String,
    /// The name of that policy.
    pub own_policy_name: String,
    /// Names of groups.
    pub groups: Vec<String>,
    /// Tags.
    pub tags: Vec<(String, String)>,
}

/// A role as IAM describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IamRole {
    /// The ARN, with the role's path.
    pub arn: String,
    /// The unique ID, which changes if the role is created again.
    pub id: String,
}

/// Success if something does not exist.
fn or_gone(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(why) if why.is("NoSuchEntity") => Ok(()),
        result => result,
    }
}

impl Account {
    /// Looks up a role of this account by its name; `None` if there is none.
    pub async fn role(&self, name: &str) -> Result<Option<IamRole>, Error> {
        let answer = match self.iam("GetRole", parameters(&[("RoleName", name)])).await {
            Err(why) if why.is("NoSuchEntity") => return Ok(None),
            answer => answer?,
        };
        let text = |name| xml::first(&answer, name).ok_or(Error::Unexpected("GetRole"));
        Ok(Some(IamRole { arn: text("Arn")?, id: text("RoleId")? }))
    }

    async fn iam(
        &self,
        action: &'static str,
        parameters: Parameters,
    ) -> Result<Zeroizing<String>, Error> {
        self.call(Service::Iam, action, &parameters).await
    }

    async fn change(&self, action: &'static str, given: &[(&str, &str)]) -> Result<(), Error> {
        self.iam(action, parameters(given)).await.map(drop)
    }

    /// The ids of a user's access keys, oldest first.
    pub(super) async fn keys(&self, user: &str) -> Result<Vec<String>, Error> {
        let action = "ListAccessKeys";
        let answer = self.iam(action, parameters(&[("UserName", user)])).await?;
        let times = xml::all(&answer, "CreateDate");
        let ids = xml::all(&answer, "AccessKeyId");
        if times.len() != ids.len() {
            return Err(Error::Unexpected(action));
        }
        let mut keys: Vec<(String, String)> = times.into_iter().zip(ids).collect();
        keys.sort_unstable();
        Ok(keys.into_iter().map(|(_, id)| id).collect())
    }

    pub(super) async fn delete_key(&self, user: &str, id: &str) -> Result<(), Error> {
        let given = [("UserName", user), ("AccessKeyId", id)];
        or_gone(self.change("DeleteAccessKey", &given).await)
    }

    pub(super) async fn replace_key(&self, user: &str, keep: &[String]) -> Result<Key, Error> {
        let (kept, others): (Vec<String>, Vec<String>) =
            self.keys(user).await?.into_iter().partition(|id| keep.contains(id));
        let too_many = kept.len().saturating_sub(KEYS_MAX - 1);
        for id in others.iter().chain(kept.iter().take(too_many)) {
            self.delete_key(user, id).await?;
        }
        self.create_key(user).await
    }

    async fn create_key(&self, user: &str) -> Result<Key, Error> {
        let action = "CreateAccessKey";
        let answer = self.iam(action, parameters(&[("UserName", user)])).await?;
        let key = key(&answer).ok_or(Error::Unexpected(action))?;
        let with_it = Self { key: key.clone(), ..self.clone() };
        // If AWS does not accept it in time, it will later.
        drop(with_it.await_key().await);
        Ok(key)
    }

    pub(super) async fn create_user(&self, user: &NewUser) -> Result<Key, Error> {
        let name = ("UserName", user.name.as_str());
        let boundary = ("PermissionsBoundary", user.boundary.as_str());
        let mut given = parameters(&[name, ("Path", &user.path), boundary]);
        add_tags(&mut given, &user.tags);
        match self.iam("CreateUser", given).await {
            // An earlier attempt has created it.
            Err(why) if why.is("EntityAlreadyExists") => {}
            created => drop(created?),
        }
        for arn in &user.policies {
            self.change("AttachUserPolicy", &[name, ("PolicyArn", arn)]).await?;
        }
        if !user.own_policy.is_empty() {
            let document = ("PolicyDocument", user.own_policy.as_str());
            self.change("PutUserPolicy", &[name, ("PolicyName", &user.own_policy_name), document])
                .await?;
        }
        for group in &user.groups {
            self.change("AddUserToGroup", &[name, ("GroupName", group)]).await?;
        }
        self.replace_key(&user.name, &[]).await
    }

    /// Returns whether there was one. AWS deletes only users that have nothing left.
    pub(super) async fn remove_user(&self, name: &str) -> Result<bool, Error> {
        let user = ("UserName", name);
        for (list, element, delete, parameter) in [
            ("ListAccessKeys", "AccessKeyId", "DeleteAccessKey", "AccessKeyId"),
            ("ListAttachedUserPolicies", "PolicyArn", "DetachUserPolicy", "PolicyArn"),
            ("ListUserPolicies", "member", "DeleteUserPolicy", "PolicyName"),
            ("ListGroupsForUser", "GroupName", "RemoveUserFromGroup", "GroupName"),
        ] {
            let found = match self.iam(list, parameters(&[user])).await {
                Err(why) if why.is("NoSuchEntity") => return Ok(false),
                found => found?,
            };
            for item in xml::all(&found, element) {
                or_gone(self.change(delete, &[user, (parameter, &item)]).await)?;
            }
        }
        or_gone(self.change("DeleteUser", &[user]).await)?;
        Ok(true)
    }
}

/// The new key in an answer.
pub(super) fn key(answer: &str) -> Option<Key> {
    Some(Key {
        id: xml::first(answer, "AccessKeyId")?,
        secret: Zeroizing::new(xml::first(answer, "SecretAccessKey")?),
        token: Zeroizing::new(xml::first(answer, "SessionToken").unwrap_or_default()),
    })
}
