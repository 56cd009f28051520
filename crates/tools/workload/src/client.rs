//! A client: sends one operation at a time to any node and records it.

use crate::exchange::{Kind, Request, Response, Secret, Verb};
use crate::generator::{Step, What};
use crate::knowledge::{Credential, Token};
use crate::rng::pick;
use crate::session::Session;
use holdfast_check::{Action, Consistency, Outcome, Seen, SingleUse};
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Bits of a value that number the writes of a client. The others are the number of the client.
const SEQUENCE_BITS: u32 = 24;
/// Time to live of wrapping tokens. Longer than any run, so that none expires.
const WRAP_TTL: Duration = Duration::from_hours(24);

/// A logical client. It gets a new number after an unknown outcome, because its request may still take effect.
pub(crate) struct Client<'a> {
    session: &'a Session,
    number: u64,
    sequence: u64,
}

impl<'a> Client<'a> {
    pub(crate) fn new(session: &'a Session) -> Self {
        Self { session, number: session.recorder.client(), sequence: 0 }
    }

    /// Performs a generated operation. `None` if the recorder is full.
    pub(crate) async fn perform(&mut self, step: Step) -> Option<Outcome> {
        let Step { what, pick: number, consistency, .. } = step;
        let node = *pick(&self.session.nodes.ids(), step.node)?;
        let keys = &self.session.keys;
        match what {
            What::Put => self.put(node, keys.take(number).0, None).await,
            What::Cas => {
                let (key, version) = keys.take(number);
                // Sometimes an outdated version.
                let older = u64::from((number >> 32).is_multiple_of(8));
                let cas = Some(version.saturating_sub(older));
                self.put(node, key, cas).await
            }
            What::Get => self.get(node, keys.take(number).0, consistency).await,
            What::Delete => self.delete(node, keys.take(number).0).await,
            What::List => self.list(node, consistency).await,
            _ => self.use_tokens(node, step).await,
        }
    }

    /// Creates a token or credential if none can be used, and revokes a token if there are too many.
    async fn use_tokens(&mut self, node: u64, step: Step) -> Option<Outcome> {
        let number = step.pick;
        let (valid, any, credential, full) = {
            let tokens = self.session.tokens.lock();
            let (any, credential) = (tokens.any(number), tokens.credential(number));
            (tokens.valid(number), any, credential, tokens.is_full())
        };
        match (step.what, valid, any, credential) {
            (What::UseToken, _, Some(token), _) => {
                self.use_token(node, &token, step.consistency).await
            }
            (What::RevokeToken, Some(token), ..) => {
                self.revoke_token(node, &token, number >> 32).await
            }
            (What::CreateToken, Some(token), ..) if full => {
                self.revoke_token(node, &token, number >> 32).await
            }
            (What::Cubbyhole, Some(token), ..) => {
                self.write_cubbyhole(node, &token).await;
                Some(Outcome::Ok(Seen::default()))
            }
            (What::Redeem, .., Some(credential)) => {
                let mut other = self.session.client();
                let other_node = *pick(&self.session.nodes.ids(), number >> 32)?;
                let second = other.redeem(other_node, &credential);
                tokio::join!(self.redeem(node, &credential), second).0
            }
            (What::Issue | What::Redeem, ..) if number.is_multiple_of(2) => {
                self.issue(node, SingleUse::SecretId).await
            }
            (What::Issue | What::Redeem, ..) => self.issue(node, SingleUse::WrappingToken).await,
            _ => {
                let parent = self.session.tokens.lock().parent(number);
                self.create_token(node, parent.as_ref()).await
            }
        }
    }

    /// Records and sends an operation. `None` if the recorder is full. For `read` see [`judge`](crate::exchange::judge).
    async fn run(
        &mut self,
        node: u64,
        action: Action,
        kind: Kind,
        request: Request,
        read: impl FnOnce(&Response) -> Option<Seen>,
    ) -> Option<Outcome> {
        let Session { nodes, recorder, latest, .. } = self.session;
        let id = recorder.invoke(self.number, node, action)?;
        let sent = recorder.send(&**nodes, node, kind, request, Some(id), read);
        let (outcome, returned_ns) = sent.await;
        if let Outcome::Ok(seen) = &outcome {
            latest.fetch_max(seen.index.unwrap_or(0), Ordering::Relaxed);
        }
        recorder.complete(id, returned_ns, outcome.clone());
        if outcome == Outcome::Unknown || self.sequence + 1 >= 1 << SEQUENCE_BITS {
            *self = self.session.client();
        }
        Some(outcome)
    }

    /// A unique value.
    const fn next_value(&mut self) -> u64 {
        self.sequence += 1;
        (self.number << SEQUENCE_BITS) | self.sequence
    }

    /// "At least" stands for the highest index that any client has seen.
    fn fresh(&self, consistency: Consistency) -> Consistency {
        match consistency {
            Consistency::AtLeast { .. } => {
                Consistency::AtLeast { index: self.session.latest.load(Ordering::Relaxed) }
            }
            other => other,
        }
    }

    fn by_root(&self, verb: Verb, path: String) -> Request {
        Request::new(verb, path, Some(&self.session.nodes.root_token()))
    }

    fn of_key(&self, verb: Verb, key: u64) -> Request {
        let (mount, key) = (self.session.name("kv"), self.session.canary_text.key(key));
        self.by_root(verb, format!("{mount}/data/{}/{key}", self.session.name("keys")))
    }

    /// Writes a new version, with check-and-set if `cas` is given.
    pub(crate) async fn put(&mut self, node: u64, key: u64, cas: Option<u64>) -> Option<Outcome> {
        let value = self.next_value();
        let text = self.session.canary_text.value(value);
        let mut request = self.of_key(Verb::Write, key);
        request.body = json!({ "data": { "value": text } });
        if let Some(cas) = cas {
            request.body["options"] = json!({ "cas": cas });
        }
        let kind = if cas.is_some() { Kind::Cas } else { Kind::Write };
        let keys = &self.session.keys;
        let action = Action::Put { key, value, cas };
        self.run(node, action, kind, request, |response| {
            let version = response.data()["version"].as_u64()?;
            keys.saw(key, version);
            Some(Seen { version: Some(version), ..response.seen() })
        })
        .await
    }

    /// Reads the latest version. It is 0 for a missing secret; a deleted version has no value.
    pub(crate) async fn get(
        &mut self,
        node: u64,
        key: u64,
        consistency: Consistency,
    ) -> Option<Outcome> {
        let consistency = self.fresh(consistency);
        let mut request = self.of_key(Verb::Read, key);
        request.consistency = consistency;
        let session = self.session;
        let action = Action::Get { key, consistency };
        self.run(node, action, Kind::Read, request, |response| {
            let seen = session.read_secret(response, consistency)?;
            session.keys.saw(key, seen.version?);
            Some(seen)
        })
        .await
    }

    /// Reads a specific version.
    pub(crate) async fn get_version(
        &mut self,
        node: u64,
        key: u64,
        version: u64,
    ) -> Option<Outcome> {
        let mut request = self.of_key(Verb::Read, key);
        request.version = Some(version);
        let session = self.session;
        let consistency = Consistency::Linearizable;
        let action = Action::GetVersion { key, version, consistency };
        self.run(node, action, Kind::Read, request, |response| {
            let seen = session.read_secret(response, consistency)?;
            // A deleted version has no metadata to compare.
            let asked = seen.value.is_none() || seen.version == Some(version);
            asked.then_some(seen)
        })
        .await
    }

    /// Deletes the latest version.
    async fn delete(&mut self, node: u64, key: u64) -> Option<Outcome> {
        let request = self.of_key(Verb::Delete, key);
        let seen = |response: &Response| Some(response.seen());
        self.run(node, Action::Delete { key }, Kind::Write, request, seen).await
    }

    /// Lists all names.
    async fn list(&mut self, node: u64, consistency: Consistency) -> Option<Outcome> {
        let consistency = self.fresh(consistency);
        let (mount, folder) = (self.session.name("kv"), self.session.name("keys"));
        let mut request = self.by_root(Verb::List, format!("{mount}/metadata/{folder}"));
        request.consistency = consistency;
        let canary_text = &self.session.canary_text;
        let action = Action::List { consistency };
        self.run(node, action, Kind::Read, request, |response| {
            if response.status == 404 {
                return Some(response.seen());
            }
            let names = response.data()["keys"].as_array()?.iter();
            let mut keys = names
                .map(|name| canary_text.key_of(name.as_str()?))
                .collect::<Option<Vec<u64>>>()?;
            keys.sort_unstable();
            Some(Seen { keys, ..response.seen() })
        })
        .await
    }

    /// Creates a child of `parent`, or of the root token.
    async fn create_token(&mut self, node: u64, parent: Option<&Token>) -> Option<Outcome> {
        let session = self.session;
        let label = session.tokens_created.fetch_add(1, Ordering::Relaxed);
        let root = session.nodes.root_token();
        let by = parent.map_or(&root, |parent| &parent.secret);
        let depth = parent.map_or(0, |parent| parent.depth + 1);
        let parent = parent.map(|parent| parent.label);
        let body = json!({
            "policies": [session.name("workload")], "meta": { "of": session.name("meta") }, "ttl": "24h",
        });
        let request = Request::write("auth/token/create", Some(by), body);
        let action = Action::CreateToken { token: label, parent };
        self.run(node, action, Kind::Write, request, |response| {
            let secret = Secret::new(response.text("/auth/client_token")?);
            let accessor = response.text("/auth/accessor")?;
            let token = Token { label, parent, depth, secret, accessor };
            session.tokens.lock().valid.push(token);
            Some(response.seen())
        })
        .await
    }

    /// Reads the one secret that tokens may read. An outdated node may not have it yet, which also proves that the
    /// token was accepted. If it is there, it must have the value written by the setup.
    pub(crate) async fn use_token(
        &mut self,
        node: u64,
        token: &Token,
        consistency: Consistency,
    ) -> Option<Outcome> {
        let consistency = self.fresh(consistency);
        let (path, value) = self.session.probe();
        let mut request = Request::new(Verb::Read, path, Some(&token.secret));
        request.consistency = consistency;
        let behind = consistency != Consistency::Linearizable;
        let action = Action::UseToken { token: token.label, consistency };
        let read = |response: &Response| {
            let found = response.data()["data"]["value"].as_str();
            let sound = found == Some(value.as_str()) || response.status == 404 && behind;
            sound.then(|| response.seen())
        };
        let outcome = self.run(node, action, Kind::Read, request, read).await?;
        if outcome == Outcome::Denied && !behind {
            // The restore of a snapshot ends tokens, too.
            self.session.tokens.lock().revoke(token.label);
        }
        Some(outcome)
    }

    /// Revokes a token and its children: by itself, or by the root token, using the token or the accessor.
    async fn revoke_token(&mut self, node: u64, token: &Token, how: u64) -> Option<Outcome> {
        self.session.tokens.lock().revoke(token.label);
        let root = self.session.nodes.root_token();
        let (path, by, body) = match how % 3 {
            0 => ("revoke-self", &token.secret, json!({})),
            1 => ("revoke", &root, json!({ "token": token.secret.expose() })),
            _ => ("revoke-accessor", &root, json!({ "accessor": token.accessor })),
        };
        let request = Request::write(format!("auth/token/{path}"), Some(by), body);
        let action = Action::RevokeToken { token: token.label };
        let seen = |response: &Response| Some(response.seen());
        self.run(node, action, Kind::Credential, request, seen).await
    }

    /// Creates a secret ID for one login, or wraps a value.
    async fn issue(&mut self, node: u64, kind: SingleUse) -> Option<Outcome> {
        let session = self.session;
        let label = self.next_value();
        let (request, secret) = if kind == SingleUse::SecretId {
            let path = format!("{}/secret-id", session.path("auth/approle/role"));
            (self.by_root(Verb::Write, path), "/data/secret_id")
        } else {
            let mut wrap = self.by_root(Verb::Write, "sys/wrapping/wrap".to_owned());
            wrap.body = json!({ "value": session.canary_text.value(label) });
            wrap.wrap_ttl = Some(WRAP_TTL);
            (wrap, "/wrap_info/token")
        };
        let action = Action::Issue { credential: label, kind };
        self.run(node, action, Kind::Write, request, |response| {
            let secret = Secret::new(response.text(secret)?);
            let credential = Credential { label, kind, secret };
            session.tokens.lock().credentials.push(credential);
            Some(response.seen())
        })
        .await
    }

    /// Uses a credential that can be used once.
    pub(crate) async fn redeem(&mut self, node: u64, credential: &Credential) -> Option<Outcome> {
        let Credential { label, kind, secret } = credential;
        let session = self.session;
        let request = if *kind == SingleUse::SecretId {
            let login = json!({ "role_id": session.name("role"), "secret_id": secret.expose() });
            Request::write("auth/approle/login", None, login)
        } else {
            Request::write("sys/wrapping/unwrap", Some(secret), json!({}))
        };
        let action = Action::Redeem { credential: *label, kind: *kind };
        self.run(node, action, Kind::Credential, request, |response| {
            let value =
                response.data()["value"].as_str().map(|text| session.canary_text.number(text));
            Some(Seen { value: value.flatten(), ..response.seen() })
        })
        .await
    }

    /// Writes a canary to a token's cubbyhole and reads it back. Only unexpected responses are recorded.
    async fn write_cubbyhole(&mut self, node: u64, token: &Token) {
        let Session { nodes, recorder, canary_text, cubbyholes, .. } = self.session;
        let path = format!("cubbyhole/{}", canary_text.name("own"));
        let text = canary_text.value(self.next_value());
        let put = Request::write(&path, Some(&token.secret), json!({ "value": text }));
        let written =
            recorder.send(&**nodes, node, Kind::Write, put, None, |_| Some(Seen::default()));
        if !matches!(written.await.0, Outcome::Ok(_)) {
            return;
        }
        let get = Request::new(Verb::Read, path, Some(&token.secret));
        // Another client may have written another canary meanwhile.
        let found = recorder.send(&**nodes, node, Kind::Read, get, None, |response| {
            canary_text.number(response.data()["value"].as_str()?)?;
            Some(Seen::default())
        });
        if matches!(found.await.0, Outcome::Ok(_)) {
            cubbyholes.fetch_add(1, Ordering::Relaxed);
        }
    }
}
