//! Encrypted requests of a named key holder, who has a key in place of a token.

use super::consent::{LAG_INTERVAL, LAG_RETRIES};
use super::join::require_names;
use super::key_file::KeyFile;
use crate::failure::Failure;
use crate::output::plain_text;
use crate::response::{elements, typed};
use crate::session::Session;
use base64::prelude::{BASE64_STANDARD, Engine};
use getrandom::{SysRng, rand_core::UnwrapErr};
use holdfast_client::Request;
use holdfast_crypto::{HolderContext, Share};
use holdfast_wire::CeremonyOverview;
use serde_json::{Value as Json, json};
use std::path::Path;
use zeroize::Zeroizing;

pub(super) const CHALLENGE: &str = "sys/ceremonies/challenge";

pub(crate) struct HolderChannel<'a> {
    pub(crate) session: &'a Session,
    file: KeyFile,
    cluster: String,
    /// What the cluster has told this holder after the last request.
    pub(crate) status: Json,
}

impl<'a> HolderChannel<'a> {
    pub(crate) async fn open(session: &'a Session, key: &Path) -> Result<Self, Failure> {
        require_names(session).await?;
        let mut channel =
            Self { session, file: KeyFile::read(key)?, cluster: String::new(), status: Json::Null };
        channel.send(|_| json!({ "action": "status" })).await?;
        Ok(channel)
    }

    /// Sends the request for a new challenge, and returns its result.
    pub(super) async fn send(&mut self, request: impl Fn(&Json) -> Json) -> Result<Json, Failure> {
        let offer = self.session.get(CHALLENGE).await?;
        let [cluster, challenge] = ["cluster_id", "challenge"].map(|name| plain_text(&offer[name]));
        self.file.check(&cluster)?;
        let (key, request) = (&self.file.key, Zeroizing::new(request(&offer).to_string()));
        let node = <[u8; 32]>::try_from(&*bytes(&offer["node_key"])?).map_err(invalid)?;
        let (sender, rng) = (Some(key.x25519()), &mut UnwrapErr(SysRng));
        let context = HolderContext::request(&cluster, &challenge);
        let message = context.encrypt(&node, sender, request.as_bytes(), rng);
        let (message, own) = (message.map_err(invalid)?, key.recipient().fingerprint());
        let body = json!({ "challenge": challenge, "recipient": own, "message": BASE64_STANDARD.encode(message) });
        let request = Request::post("sys/ceremonies/holder", body);
        let body = self.session.call(request).await?.body.unwrap_or_default();
        let reply = self.decrypt(&HolderContext::reply(&cluster, &challenge), &body["reply"])?;
        let reply: Json = serde_json::from_slice(&reply).map_err(invalid)?;
        typed::<CeremonyOverview>("sys/ceremonies/holder", &reply["status"])?;
        self.file.remember(&cluster);
        (self.cluster, self.status) = (cluster, reply["status"].clone());
        Ok(reply["result"].clone())
    }

    /// The holder's share of the first of these sets that has one, and that set's ID.
    pub(super) fn share(&self, sets: &[&str]) -> Result<(Share, String), Failure> {
        let mut shares = elements(&self.status["shares"]).iter();
        let own = shares
            .find(|one| sets.iter().any(|set| one["set"] == *set))
            .ok_or_else(|| Failure::local("this key has no share for this ceremony"))?;
        let id = plain_text(&own["set_id"]);
        let share = self.decrypt(&HolderContext::share(&self.cluster, &id), &own["encrypted"])?;
        Ok((Share::from_bytes(&share).map_err(invalid)?, id))
    }

    /// The holder's shares for a request: of the new set in a verification, and otherwise of every valid set.
    pub(super) fn shares(&self, verifies: bool) -> Result<Vec<Zeroizing<String>>, Failure> {
        let has =
            |set: &&str| elements(&self.status["shares"]).iter().any(|one| one["set"] == *set);
        if verifies && !has(&"next") {
            return Err(Failure::local(
                "this key has no new share to verify. If you have enrolled again, use your new key",
            ));
        }
        ["active", "next"]
            .into_iter()
            .skip(verifies.into())
            .filter(has)
            .map(|set| Ok(self.share(&[set])?.0.to_hex()))
            .collect()
    }

    /// Sends an action with [`Self::shares`].
    pub(super) async fn act(
        &mut self,
        mut request: Json,
        shares: &[Zeroizing<String>],
    ) -> Result<Json, Failure> {
        // An earlier release, which has no outcomes, refuses a second share.
        let fields = if self.status["outcomes"].is_array() {
            &["share", "other_share"][..]
        } else {
            &["share"]
        };
        for (field, share) in fields.iter().zip(shares) {
            request[field] = share.as_str().into();
        }
        self.send(|_| request.clone()).await
    }

    /// Prints the root token of a completed ceremony, which a node that lags does not have yet.
    pub(super) async fn await_token(&mut self, id: &Json) -> Result<(), Failure> {
        for _ in 0..LAG_RETRIES {
            self.send(|_| json!({ "action": "status" })).await?;
            if self.status["root_token"]["id"] == *id {
                return self.show_token();
            }
            tokio::time::sleep(LAG_INTERVAL).await;
        }
        Err(Failure::local("the node has no root token for this key"))
    }

    /// Prints the last root token that was generated for this key.
    pub(crate) fn show_token(&self) -> Result<(), Failure> {
        let (out, kept) = (self.session.out, &self.status["root_token"]);
        let context = HolderContext::token(&self.cluster, &plain_text(&kept["id"]));
        let token = self.decrypt(&context, &kept["encrypted"])?;
        let token = str::from_utf8(&token).map_err(invalid)?;
        match out.is_json() {
            true => out.json(&json!({ "token": token, "expires": kept["expires"] })),
            false => out.line(&format!("Root token: {token}")),
        }
    }

    fn decrypt(&self, context: &HolderContext, text: &Json) -> Result<Zeroizing<Vec<u8>>, Failure> {
        let key = self.file.key.x25519();
        context.decrypt(key, None, &bytes(text)?).map_err(invalid)
    }
}

fn bytes(text: &Json) -> Result<Vec<u8>, Failure> {
    BASE64_STANDARD.decode(plain_text(text)).map_err(invalid)
}

fn invalid(why: impl std::error::Error) -> Failure {
    Failure::caused_by("the node's response is not valid", &why)
}
