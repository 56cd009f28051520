//! What becomes of a mount's quotas when it is moved, disabled and undeleted.

use super::routes::quotas_max;
use super::{Grouping, LeaseQuota, RateQuota, change};
use holdfast_barrier::{Txn, TxnError};
use holdfast_contract::{MountEntry, namespaces};
use holdfast_lease::limits;
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};

/// The quotas of a disabled mount. Their limits and counts stay among its records.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct HiddenQuotas {
    rates: Vec<(RateQuota, Grouping)>,
    /// With the namespace in which each was set.
    leases: Vec<(NamespaceId, LeaseQuota)>,
}

/// Moves the rate limits of a mount to another path.
pub(crate) fn follow(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
    to: &str,
) -> Result<(), TxnError> {
    let above = namespaces::with_above(txn, namespace)?;
    for owner in &above {
        let within = above[0].below(&owner.path).unwrap_or_default();
        let from = format!("{within}{}", mount.path);
        change(txn, owner.id, |quotas| {
            for quota in &mut quotas.rates {
                if let Some(rest) = quota.path.strip_prefix(&from) {
                    quota.path = format!("{within}{to}/{rest}");
                }
            }
        })?;
    }
    Ok(())
}

/// Takes the quotas of a mount that is disabled. Rate limits that a namespace above has set for the path remain: a tenant
/// must not end them by creating the mount again.
pub(crate) fn hide(
    txn: &mut Txn,
    namespace: NamespaceId,
    mount: &MountEntry,
) -> Result<HiddenQuotas, TxnError> {
    let mut hidden = HiddenQuotas::default();
    for owner in namespaces::with_above(txn, namespace)? {
        change(txn, owner.id, |quotas| {
            for quota in quotas.rates.extract_if(.., |quota| {
                owner.id == namespace && quota.path.starts_with(&mount.path)
            }) {
                let grouping = quotas.group_by.remove(&quota.name).unwrap_or_default();
                hidden.rates.push((quota, grouping));
            }
            let leases =
                quotas.leases.extract_if(.., |quota| quota.scope.mount() == Some(mount.id));
            hidden.leases.extend(leases.map(|quota| (owner.id, quota)));
        })?;
    }
    Ok(hidden)
}

impl HiddenQuotas {
    /// Puts them back for a mount that was at the path `from`. Returns a warning for each that does not fit any more.
    pub(crate) fn put_back(
        self,
        txn: &mut Txn,
        namespace: NamespaceId,
        from: &str,
        to: &str,
    ) -> Result<Vec<String>, TxnError> {
        let mut lost = Vec::new();
        change(txn, namespace, |quotas| {
            for (mut quota, grouping) in self.rates {
                if quotas.rates.len() >= quotas_max(namespace)
                    || quotas.rates.iter().any(|other| other.name == quota.name)
                {
                    lost.push(quota.name.to_string());
                    continue;
                }
                quota.path = quota.path.replacen(from, to, 1);
                if grouping != Grouping::default() {
                    quotas.group_by.insert(quota.name.as_ref().into(), grouping);
                }
                quotas.rates.push(quota);
            }
            quotas.rates.sort_by(|a, b| a.name.cmp(&b.name));
        })?;
        for (owner, quota) in self.leases {
            let known = &super::load(txn, owner)?.leases;
            if known.len() >= quotas_max(owner)
                || known.iter().any(|other| other.name == quota.name)
            {
                limits::remove(txn, owner, namespace, &quota.scope)?;
                lost.push(quota.name);
                continue;
            }
            change(txn, owner, |quotas| {
                quotas.leases.push(quota);
                quotas.leases.sort_by(|a, b| a.name.cmp(&b.name));
            })?;
        }
        let warning = |name| {
            format!(
                "The quota {name} did not return, because its name is taken or there are too many quotas. Create it again."
            )
        };
        Ok(lost.iter().map(warning).collect())
    }
}
