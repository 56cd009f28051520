//! `use_annotations_as_alias_metadata`: annotations of a service account become metadata of its entity alias.

use super::unavailable;
use crate::fields::fits_alias;
use holdfast_connectors::kubernetes::{Cluster, ServiceAccount};
use holdfast_contract::{BoxFuture, Context, Lookup, LookupError, Refusal, Work};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

const PREFIX: &str = "vault.hashicorp.com/alias-metadata-";

/// Asks the API server for the annotations of a service account.
#[derive(Clone, PartialEq)]
pub(super) struct Annotations {
    pub(super) cluster: Cluster,
    pub(super) token: Zeroizing<String>,
    pub(super) account: ServiceAccount,
}

impl Lookup for Annotations {
    type Answer = BTreeMap<String, String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            self.cluster.annotations(&self.token, &self.account).await.map_err(unavailable)
        })
    }
}

impl Annotations {
    /// A token's metadata with the annotations added. They must not replace any of it, because policies rely on it.
    pub(super) fn added_to(
        &self,
        ctx: &mut Context<'_>,
        own: &[(String, String)],
    ) -> Result<Vec<(String, String)>, Refusal> {
        let mut metadata = own.to_vec();
        for (key, value) in &*ctx.lookup(self)? {
            let Some(key) = key.strip_prefix(PREFIX) else {
                continue;
            };
            if own.iter().any(|(reserved, _)| reserved == key) {
                return Err(Refusal::Invalid(format!(
                    "the annotation {PREFIX}{key} of the service account has a reserved key; remove it"
                )));
            }
            metadata.push((key.to_owned(), value.clone()));
        }
        if !fits_alias(&metadata[own.len()..]) {
            return Err(Refusal::Invalid(format!(
                "the service account has too many or too long annotations {PREFIX}*"
            )));
        }
        Ok(metadata)
    }
}
