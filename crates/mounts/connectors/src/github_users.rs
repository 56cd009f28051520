//! Asks GitHub who owns a token, and to which organization and teams that user belongs.

use crate::http::{self, Request, Response};
use reqwest::header::LINK;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::Url;

const PUBLIC_API: &str = "https://api.github.com/";
/// Maximum number of pages that a GitHub login reads of the user's organizations, and of the user's
/// teams. A page has 100 entries.
const PAGES_MAX: usize = 50;
/// Maximum size of one page from GitHub in bytes. Each team repeats its organization.
const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Why GitHub gave no usable answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Http(#[from] http::Error),
    /// A list has too many pages.
    #[error("the user has more than {PAGES_MAX} pages of organizations or teams")]
    TooMany,
}

/// The API of GitHub or of a GitHub Enterprise Server.
#[derive(Clone, PartialEq, Eq)]
pub struct Api {
    /// Its URL with a final slash; empty for github.com.
    pub base_url: String,
}

/// What the owner of a token is to an organization.
pub enum Membership {
    /// GitHub does not accept the token.
    BadToken,
    /// The user is not a member, or the token may not see the membership.
    Outsider,
    /// The user is a member.
    Member(Member),
}

/// A member of an organization.
#[derive(Clone)]
pub struct Member {
    /// The user's name.
    pub login: String,
    /// The organization's current name.
    pub organization: String,
    /// The user's teams in the organization.
    pub teams: Vec<Team>,
}

/// A team.
#[derive(Clone, Deserialize)]
pub struct Team {
    /// Its name, such as `Site Reliability`.
    pub name: String,
    /// Its name in URLs, such as `site-reliability`.
    pub slug: String,
    organization: Id,
}

#[derive(Clone, Deserialize)]
struct Id {
    id: i64,
}

/// A user or an organization.
#[derive(Deserialize)]
struct Account {
    id: i64,
    login: String,
}

impl Api {
    /// The ID of an organization, which stays the same when it is renamed.
    ///
    /// # Errors
    /// When GitHub does not answer, or does not show the organization without a token.
    pub async fn organization_id(&self, name: &str) -> Result<i64, Error> {
        let answer = Request::get(self.url(&["orgs", name])?).send().await?;
        Ok(answer.successful()?.json::<Id>()?.id)
    }

    /// Whether the owner of a token is a member of an organization.
    pub async fn membership(&self, token: &str, organization_id: i64) -> Result<Membership, Error> {
        let answer = Request::get(self.url(&["user"])?).bearer(token).send().await?;
        if answer.status == 401 {
            return Ok(Membership::BadToken);
        }
        let user: Account = answer.successful()?.json()?;
        let mut organizations = self.list::<Account>(token, "orgs").await?.into_iter();
        let Some(organization) = organizations.find(|found| found.id == organization_id) else {
            return Ok(Membership::Outsider);
        };
        let mut teams = self.list::<Team>(token, "teams").await?;
        teams.retain(|team| team.organization.id == organization_id);
        Ok(Membership::Member(Member {
            login: user.login,
            organization: organization.login,
            teams,
        }))
    }

    /// All pages of one of the user's lists. Their URLs are built here, so that the token goes to no
    /// address from a response.
    async fn list<T: DeserializeOwned>(&self, token: &str, name: &str) -> Result<Vec<T>, Error> {
        let first = format!("{}?per_page=100", self.url(&["user", name])?);
        let mut all = Vec::new();
        for page in 1..=PAGES_MAX {
            let url = match page {
                1 => first.clone(),
                _ => format!("{first}&page={page}"),
            };
            let request = Request::get(url).bearer(token).answer_bytes_max(PAGE_BYTES_MAX);
            let answer = request.send().await?.successful()?;
            if !answer.body.is_empty() {
                all.extend(answer.json::<Vec<T>>()?);
            }
            if !has_next(&answer) {
                return Ok(all);
            }
        }
        Err(Error::TooMany)
    }

    fn url(&self, components: &[&str]) -> Result<String, http::Error> {
        let base_url = match self.base_url.as_str() {
            "" => PUBLIC_API,
            base_url => base_url,
        };
        let mut url = Url::parse(base_url).map_err(|_| http::Error::Url)?;
        url.path_segments_mut().map_err(|()| http::Error::Url)?.pop_if_empty().extend(components);
        Ok(url.into())
    }
}

fn has_next(answer: &Response) -> bool {
    let mut links = answer.headers.get_all(LINK).iter();
    links.any(|link| link.to_str().is_ok_and(|link| link.contains("rel=\"next\"")))
}
