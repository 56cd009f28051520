//! The policies of IAM groups, which limit temporary credentials.

use super::{Account, Error, Service, Session, parameters, xml};
use serde_json::{Value as Json, json};
use url::form_urlencoded;

impl Account {
    /// The session with the policies of its groups.
    pub(super) async fn with_group_policies(&self, session: &Session) -> Result<Session, Error> {
        let mut session = session.clone();
        let mut documents = Vec::new();
        for group in &session.groups {
            let attached = self.list_of_group("ListAttachedGroupPolicies", group, "PolicyArn");
            session.policies.extend(attached.await?);
            for name in self.list_of_group("ListGroupPolicies", group, "member").await? {
                documents.push(self.group_policy(group, &name).await?);
            }
        }
        if !documents.is_empty() {
            documents.extend(Some(session.own_policy).filter(|own| !own.is_empty()));
            session.own_policy = merged(&documents).ok_or(Error::Unexpected("GetGroupPolicy"))?;
        }
        if !session.groups.is_empty()
            && session.policies.is_empty()
            && session.own_policy.is_empty()
        {
            return Err(Error::Settings(
                "the iam_groups have no policies, so they would not limit the credentials",
            ));
        }
        Ok(session)
    }

    async fn list_of_group(
        &self,
        action: &'static str,
        group: &str,
        element: &str,
    ) -> Result<Vec<String>, Error> {
        let given = parameters(&[("GroupName", group), ("MaxItems", "1000")]);
        let answer = self.call(Service::Iam, action, &given).await?;
        // A missing policy may be one that denies something.
        if xml::first(&answer, "IsTruncated").as_deref() == Some("true") {
            return Err(Error::Limit("a group has more policies than AWS lists at once"));
        }
        Ok(xml::all(&answer, element))
    }

    async fn group_policy(&self, group: &str, name: &str) -> Result<String, Error> {
        let action = "GetGroupPolicy";
        let given = parameters(&[("GroupName", group), ("PolicyName", name)]);
        let answer = self.call(Service::Iam, action, &given).await?;
        let document = xml::first(&answer, "PolicyDocument").ok_or(Error::Unexpected(action))?;
        // It is percent-encoded as in a path, where `+` and `&` stand for themselves.
        let query = format!("={}", document.replace('+', "%2B").replace('&', "%26"));
        let decoded = form_urlencoded::parse(query.as_bytes()).next();
        Ok(decoded.unwrap_or_default().1.into_owned())
    }
}

/// One policy with the statements of all.
fn merged(documents: &[String]) -> Option<String> {
    let mut statements = Vec::new();
    for document in documents {
        let mut document: Json = serde_json::from_str(document).ok()?;
        match document.get_mut("Statement")?.take() {
            Json::Array(all) => statements.extend(all),
            one => statements.push(one),
        }
    }
    Some(json!({ "Version": "2012-10-17", "Statement": statements }).to_string())
}
