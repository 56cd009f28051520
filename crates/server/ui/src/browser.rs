//! What a request says about the browser and its user.

use crate::api::{Api, Client, Failure};
use crate::kit::Stamps;
use crate::reply::{Reply, with_cookie};
use crate::session::{self, Cookies, Session, Visitor, form_token, is_form_token};
use http::header::{ACCEPT, COOKIE, HOST, ORIGIN, SET_COOKIE};
use http::request::Parts;
use http::{HeaderMap, Method};
use percent_encoding::percent_decode_str;
use serde_json::json;
use std::time::{SystemTime, UNIX_EPOCH};
use url::form_urlencoded;

/// Maximum number of fields per form or query in the web UI. A request with more is refused.
pub(crate) const FIELDS_MAX: usize = 16_384;
/// The page for one-time links, below `/ui/`. It needs no session.
const ONE_TIME_LINK: &str = "open";
/// The same for invitations.
pub(crate) const INVITATION_LINK: &str = "welcome";

/// The fields of a form or query, in order. Has no `Debug`, because they can be secret.
pub(crate) struct Form {
    fields: Vec<(String, String)>,
    pub(crate) stamps: Stamps,
}

impl Form {
    /// `None` if there are too many fields.
    pub(crate) fn parse(text: &[u8], stamps: Stamps) -> Option<Self> {
        let mut all = form_urlencoded::parse(text).into_owned();
        let fields = all.by_ref().take(FIELDS_MAX).collect();
        all.next().is_none().then_some(Self { fields, stamps })
    }

    /// A field; empty if it is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.fields.iter().find(|(field, _)| field == name).map_or("", |(_, value)| value)
    }

    /// A field without spaces around it.
    pub(crate) fn trimmed(&self, name: &str) -> &str {
        self.get(name).trim()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|(field, _)| field == name)
    }

    /// All fields with this name.
    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        let fields = self.fields.iter().filter(|(field, _)| field == name);
        fields.map(|(_, value)| value.as_str()).collect()
    }

    /// All fields whose names start with a prefix, without it.
    pub(crate) fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let fields = self.fields.iter();
        fields.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }
}

/// A request of a browser.
pub(crate) struct Browser<'a> {
    pub(crate) api: &'a dyn Api,
    pub(crate) session: Option<Session>,
    pub(crate) visitor: Visitor,
    pub(crate) cookies: Cookies,
    pub(crate) is_post: bool,
    /// The path below `/ui/`, decoded.
    pub(crate) path: String,
    /// Path and query, as sent.
    pub(crate) address: String,
    pub(crate) query: Form,
    pub(crate) form: Form,
    /// Whether our script asks, which reads JSON.
    pub(crate) is_script: bool,
    host: String,
    /// A cookie to set with the response.
    cookie: Option<String>,
}

impl<'a> Browser<'a> {
    /// `None` if the form or the query has too many fields.
    pub(crate) fn read(api: &'a dyn Api, parts: &Parts, path: &str, body: &[u8]) -> Option<Self> {
        let headers = &parts.headers;
        let secure = text(headers, "x-forwarded-proto") == "https";
        let cookies = Cookies { secure };
        let mut session = cookie(headers, cookies.session()).and_then(session::read::<Session>);
        if let Some(session) = &mut session {
            session.elevated.take_if(|elevated| elevated.expires_s <= now_s());
        }
        let known = cookie(headers, cookies.visitor()).and_then(session::read::<Visitor>);
        let mut new = None;
        let visitor = known.unwrap_or_else(|| {
            let visitor = Visitor::new();
            new = cookies.set(cookies.visitor(), &visitor);
            visitor
        });
        let path = percent_decode_str(path).decode_utf8_lossy().into_owned();
        let token = session.as_ref().map_or("", |session| &session.token);
        let stamps = Stamps::new(token, &path);
        Some(Self {
            api,
            session,
            visitor,
            cookies,
            is_post: parts.method == Method::POST,
            path,
            address: parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
            query: Form::parse(parts.uri.query().unwrap_or_default().as_bytes(), stamps)?,
            form: Form::parse(body, stamps)?,
            is_script: text(headers, ACCEPT.as_str()) == "application/json",
            host: text(headers, HOST.as_str()).to_owned(),
            cookie: new,
        })
    }

    /// The API with the session's token. Fails if nobody is signed in.
    pub(crate) fn client(&self) -> Result<Client<'_>, Failure> {
        let session = self.session.as_ref().ok_or_else(|| Failure {
            status: 401,
            errors: Vec::new(),
            ..Failure::no_page()
        })?;
        Ok(Client { api: self.api, token: &session.token, namespace: &session.namespace })
    }

    /// The same with the token of a requested role, while there is one for this namespace.
    pub(crate) fn elevated_client(&self) -> Result<Client<'_>, Failure> {
        let client = self.client()?;
        let elevated = self.session.as_ref().and_then(|session| session.elevated.as_ref());
        let elevated = elevated.filter(|elevated| elevated.namespace == client.namespace);
        Ok(Client { token: elevated.map_or(client.token, |elevated| &elevated.token), ..client })
    }

    /// The session's own token in the namespace in which the user signed in. The policy `default` applies only there.
    pub(crate) fn at_home(&self) -> Result<Client<'_>, Failure> {
        let client = self.client()?;
        let session = self.session.as_ref();
        let home = session.and_then(|session| session.home.as_deref());
        Ok(Client { namespace: home.unwrap_or(client.namespace), ..client })
    }

    /// The API without a token.
    pub(crate) fn stranger<'b>(&'b self, namespace: &'b str) -> Client<'b> {
        Client { api: self.api, token: "", namespace }
    }

    /// The API with the session's token, if there is one.
    pub(crate) fn anyone(&self) -> Client<'_> {
        self.client().unwrap_or_else(|_| self.stranger(""))
    }

    /// The ID of the form that was sent; empty if none was.
    pub(crate) fn action(&self) -> &str {
        if self.is_post { self.form.get("do") } else { "" }
    }

    /// The address of this page, without the notice about an earlier change.
    pub(crate) fn here(&self) -> String {
        self.without("done")
    }

    /// The same, and without another parameter.
    pub(crate) fn without(&self, parameter: &str) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let fields = self.query.fields.iter();
        query.extend_pairs(fields.filter(|(name, _)| name != "done" && name != parameter));
        let page = self.address.split('?').next().unwrap_or_default();
        match query.finish().as_str() {
            "" => page.to_owned(),
            query => format!("{page}?{query}"),
        }
    }

    /// Scheme and host, as the browser knows them.
    pub(crate) fn origin(&self) -> String {
        let scheme = if self.cookies.secure { "https" } else { "http" };
        format!("{scheme}://{}", self.host)
    }

    /// Whether the page gets a code after `#` in its address.
    pub(crate) fn is_link(&self) -> bool {
        [ONE_TIME_LINK, INVITATION_LINK].contains(&self.path.as_str())
    }

    /// The token for forms on the page.
    pub(crate) fn form_token(&self) -> String {
        form_token(self.session.as_ref(), &self.visitor)
    }

    /// Whether a form comes from a page that this browser has got from here.
    pub(crate) fn has_valid_form(&self, headers: &HeaderMap) -> bool {
        let from_here = match text(headers, "sec-fetch-site") {
            // Browsers that do not send it send the origin, or `null` because pages ask them to send no referrer.
            "" => {
                matches!(text(headers, ORIGIN.as_str()), "" | "null")
                    || text(headers, ORIGIN.as_str()) == self.origin()
            }
            site => matches!(site, "same-origin" | "none"),
        };
        let given = self.form.get("csrf");
        // After a link on another site, the page was made without the session's cookie.
        let is_link = self.is_link() && is_form_token(given, None, &self.visitor);
        from_here && (is_link || is_form_token(given, self.session.as_ref(), &self.visitor))
    }

    /// Renews a token that the UI has created, when half of its time has passed.
    pub(crate) async fn renew(&mut self) {
        let now_s = now_s();
        let due = self
            .session
            .as_ref()
            .filter(|session| session.renew_at_s != 0 && session.renew_at_s <= now_s);
        let Some(mut session) = due.cloned() else {
            return;
        };
        let Ok(client) = self.at_home() else { return };
        let answer = client.write("auth/token/renew-self", json!({})).await;
        let left_s = answer.ok().and_then(|answer| answer["auth"]["lease_duration"].as_u64());
        session.renew_at_s = left_s.map_or(0, |left_s| now_s + left_s / 2);
        self.cookie = self.cookies.set(self.cookies.session(), &session);
        self.session = Some(session);
    }

    /// Adds the cookie that this request has caused.
    pub(crate) fn finish(&self, reply: Reply) -> Reply {
        // A page that changes the session starts from the renewed one.
        match &self.cookie {
            Some(cookie) if self.session.is_none() || !reply.headers().contains_key(SET_COOKIE) => {
                with_cookie(reply, cookie)
            }
            _ => reply,
        }
    }
}

/// Whether a link on another site led here. The browser then leaves out our cookies.
pub(crate) fn comes_from_elsewhere(headers: &HeaderMap) -> bool {
    text(headers, "sec-fetch-site") == "cross-site"
}

pub(crate) fn now_s() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs())
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let value = headers.get(name);
    value.and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let headers = headers.get_all(COOKIE).iter();
    let mut pairs =
        headers.filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}
