//! `sys/init`: creates the keys, the Shamir shares and the root token of a cluster.

use crate::auto_unseal;
use crate::holders::nomination::{NEEDS_FORMAT, NewHolders};
use crate::recipients::{self, ShownShares};
use crate::seal::count;
use crate::transcripts::new_shares;
use holdfast_barrier::{
    CommitError, Completed, FormatGate, InitError, InitOptions, Share, Txn, TxnError,
};
use holdfast_contract::{Fields, Refusal, Reply};
use holdfast_core::{Core, create_update, first_records, forming, mount_retention, plugin_catalog};
use holdfast_membership::settings::display_name;
use holdfast_membership::status::CLUSTER_ACTION_TIME;
use holdfast_recipients::Recipient;
use holdfast_types::NamespaceId;
use serde_json::{Value as Json, json};
use zeroize::Zeroizing;

const FORMS_ITSELF: &str = "this node has a bootstrap folder, so nobody can initialize it; `holdfast status` says what it waits for";
const UNUSABLE_KEY: &str = "has a key that nothing can be encrypted to";

pub fn status(core: &Core) -> Result<Reply, Refusal> {
    let config = core.barrier.config().map_err(|why| core.fault(&why))?;
    Ok(Reply::bare(json!({ "initialized": config.is_some() })))
}

pub async fn initialize(core: &Core, fields: &Fields) -> Result<Reply, Refusal> {
    // Anyone can call this, and parsing keys is expensive.
    let config = core.barrier.config();
    if config.map_err(|why| core.fault(&why))?.is_some() {
        return Err(Refusal::Invalid(InitError::Already.to_string()));
    }
    if core.forming.desk.get().is_some() {
        return Err(Refusal::Invalid(FORMS_ITSELF.to_owned()));
    }
    let names = auto_unseal::share_names(&core.barrier, fields)?;
    let named = NewHolders::parse(fields.texts("holders").unwrap_or_default())?;
    let options = InitOptions {
        cluster_name: display_name(fields)?.unwrap_or(&core.info.cluster_name).to_owned(),
        shares: named.count(fields, names.shares, names.pgp_keys)?,
        threshold: count(fields, names.threshold)?,
    };
    let holders = recipients::of_shares(fields, names.pgp_keys, options.shares)?;
    let token_holder = recipients::of_token(fields, "root_token_pgp_key")?;
    let mut root_token = Zeroizing::new(String::new());
    let mut keys = ShownShares::default();
    core.barrier
        .initialize_for(&options, CLUSTER_ACTION_TIME, |txn, shares| {
            write_first_records(core, txn)?;
            root_token = holdfast_access::create_root_token(txn)?;
            if !named.0.is_empty() && !txn.supports(FormatGate::KEY_HOLDERS)? {
                return Err(InitError::Options("holders", NEEDS_FORMAT));
            }
            named.enroll(txn, shares)?;
            record_init(txn, &options, shares, &named, &holders)?;
            if let Some(holder) = token_holder {
                root_token = recipients::encrypt_token(&holder, &root_token)
                    .map_err(|_| InitError::Options("root_token_pgp_key", UNUSABLE_KEY))?;
            }
            keys = ShownShares::new(shares, &named.recipients(&holders))
                .map_err(|_| InitError::Options(names.pgp_keys, UNUSABLE_KEY))?;
            Ok(())
        })
        .await
        .map_err(|why| match why {
            InitError::Options("secret_shares", what) => Refusal::field(names.shares, what),
            InitError::Options("secret_threshold", what) => Refusal::field(names.threshold, what),
            InitError::Already | InitError::Restoring | InitError::Options(..) => {
                Refusal::Invalid(why.to_string())
            }
            InitError::Seal(_) => Refusal::Upstream(why.to_string()),
            InitError::Unavailable(why) => Refusal::Unavailable(why.to_string()),
            InitError::Unknown(_) => CommitError::Unknown(why.to_string()).into(),
            InitError::Txn(why) => why.into(),
        })?;
    let mut made = json!({ "keys": [], "keys_base64": [] });
    made[names.hex] = json!(keys.hex);
    made[names.base64] = json!(keys.base64);
    made["root_token"] = Json::from(root_token.as_str());
    named.show(&mut made, "holders");
    Ok(Reply::bare(made))
}

/// Initializes a cluster that forms itself. It gets no root token, and only the named holders get the shares. This node
/// stays unsealed, so that it can admit the others.
pub async fn initialize_forming(
    core: &Core,
    name: &str,
    holders: &[String],
    threshold: u8,
) -> Result<(), String> {
    let named = NewHolders::parse(holders).map_err(|why| why.to_string())?;
    let shares = u8::try_from(named.0.len()).unwrap_or(u8::MAX);
    let options = InitOptions { cluster_name: name.to_owned(), shares, threshold };
    let first = |txn: &mut Txn, shares: &[Share]| {
        if !txn.supports(FormatGate::SELF_FORMING)? {
            return Err(TxnError::NeedsUpgrade("bootstrap").into());
        }
        write_first_records(core, txn)?;
        forming::require_setup(txn)?;
        named.enroll(txn, shares)?;
        Ok(record_init(txn, &options, shares, &named, &[])?)
    };
    let made = core.barrier.initialize_for(&options, CLUSTER_ACTION_TIME, first).await;
    let made = made.map_err(|why| why.to_string())?;
    core.barrier.open_after_init(&made).map_err(|why| why.to_string())
}

fn write_first_records(core: &Core, txn: &mut Txn) -> Result<(), TxnError> {
    first_records::write(txn, NamespaceId::ROOT, &core.kinds)?;
    if txn.supports(FormatGate::VAULT_CREATE_UPDATE)? {
        create_update::set(txn, true)?;
    }
    if txn.supports(FormatGate::UNDO)? {
        mount_retention::set(txn, mount_retention::INITIAL)?;
    }
    if txn.supports(FormatGate::PLUGIN_MOUNTS)? {
        plugin_catalog::set_database_sandbox(txn, true)?;
    }
    Ok(())
}

/// Writes the first transcript of the cluster.
fn record_init(
    txn: &mut Txn,
    options: &InitOptions,
    shares: &[Share],
    named: &NewHolders,
    holders: &[Recipient],
) -> Result<(), TxnError> {
    let recipients = named.fingerprints(holders);
    let ceremony = json!({
        "kind": "init",
        "shares": options.shares,
        "threshold": options.threshold,
        "recipients": recipients,
    });
    txn.key_admin().record_ceremony(Completed {
        ceremony: ceremony.to_string(),
        result: new_shares(shares, &recipients, named).to_string(),
        required: 0,
        participants: Vec::new(),
    })
}
