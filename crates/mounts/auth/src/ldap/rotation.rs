//! `config/rotate-root`: gives the account for searches a password that only this cluster knows.
//!
//! The new password is committed before it is sent. If the request is interrupted, logins try both
//! passwords, and the next request finishes the same rotation.

use super::CONFIG;
use super::config::Config;
use holdfast_connectors::ldap::{Connection, Error, Passwords};
use holdfast_contract::{
    BoxFuture, Call, Context, FormatGate, Lookup, LookupError, Refusal, Reply, TxnError, Work,
};

/// Sets [`Config::next_bindpass`].
#[derive(Clone, PartialEq)]
struct SetPassword(Config, Passwords);

impl Lookup for SetPassword {
    /// The reason if the directory has refused the password, so that the old one is still valid.
    type Answer = Option<String>;
    const WORK: Work = Work::Change;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { self.set().await.map_err(LookupError::failed) })
    }
}

impl SetPassword {
    async fn set(&self) -> Result<Option<String>, Error> {
        let Self(config, passwords) = self;
        let (dn, next) = (&config.binddn, &config.next_bindpass);
        let mut directory = Connection::open(&config.server()).await?;
        // The next password comes first: Active Directory accepts the old one for another hour.
        if directory.bind(dn, next).await? {
            return Ok(None);
        }
        if !directory.bind(dn, &config.bindpass).await? {
            return Err(Error::Account);
        }
        match directory.set_password(dn, next, *passwords).await {
            Err(why @ Error::Refused(_)) => Ok(Some(why.to_string())),
            done => done.map(|()| None),
        }
    }
}

pub(super) fn rotate_root(ctx: &mut Context<'_>, _: &Call) -> Result<Reply, Refusal> {
    let known = CONFIG.load(ctx)?.filter(|config| config.has_account()).ok_or_else(|| {
        let text =
            "auth is not using authenticated search, no root to rotate; set binddn and bindpass";
        Refusal::Invalid(text.to_owned())
    })?;
    if !ctx.txn.supports(FormatGate::LDAP_AUTH_ROOT_ROTATION)? {
        return Err(TxnError::NeedsUpgrade("config/rotate-root").into());
    }
    let (target, kind) = known.for_rotation()?;
    let mut config = Config::clone(&known);
    let reply = if config.next_bindpass.is_empty() {
        let policy = config.password_policy();
        let generated = ctx.host().generate_password(&policy);
        let password = generated.map_err(|why| match why {
            Refusal::NotFound => Refusal::field("password_policy", "does not exist"),
            other => other,
        })?;
        config.next_bindpass.push_str(&password);
        Reply::again()
    } else {
        ctx.allow_changes();
        let refused = ctx.lookup(&SetPassword(target, kind))?;
        let next = std::mem::take(&mut config.next_bindpass);
        match &*refused {
            Some(why) => Reply::bad_gateway(why),
            None => {
                config.bindpass = next;
                Reply::none()
            }
        }
    };
    CONFIG.store(ctx, &config)?;
    Ok(reply)
}
