//! The automatic seals of a node's configuration, as the barrier uses them.

use holdfast_barrier::{EncryptedKey, ProviderError, SealProvider};
use holdfast_connectors::seal::{Error, Seal};
use holdfast_machine::BoxFuture;
use holdfast_memory::SecretKey;
use holdfast_types::ClusterId;
use std::sync::Arc;
use zeroize::Zeroizing;

struct Provider(Seal);

/// The systems of the configuration.
pub(crate) fn providers(seals: &[Seal]) -> Vec<Arc<dyn SealProvider>> {
    let provider = |seal: &Seal| {
        if matches!(seal, Seal::KeyFile(_)) {
            tracing::warn!(
                seal = seal.name(),
                "an attacker with the key file and a copy of this node's data can read every secret"
            );
        }
        Arc::new(Provider(seal.clone())) as Arc<dyn SealProvider>
    };
    seals.iter().filter(|seal| seal.unseals()).map(provider).collect()
}

fn failed(error: Error) -> ProviderError {
    ProviderError(error.to_string())
}

impl SealProvider for Provider {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn kind(&self) -> &str {
        self.0.kind()
    }

    fn encrypt<'a>(
        &'a self,
        cluster: ClusterId,
        key: &'a SecretKey,
    ) -> BoxFuture<'a, Result<EncryptedKey, ProviderError>> {
        Box::pin(async move {
            let key = Zeroizing::new(*key.expose());
            let encrypted = self.0.encrypt(&cluster.to_string(), &key).await.map_err(failed)?;
            Ok(EncryptedKey { bytes: encrypted.bytes, depends_on: encrypted.by_cluster })
        })
    }

    fn decrypt<'a>(
        &'a self,
        cluster: ClusterId,
        encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<SecretKey, ProviderError>> {
        Box::pin(async move {
            let mut key = self.0.decrypt(&cluster.to_string(), encrypted).await.map_err(failed)?;
            Ok(SecretKey::from_bytes(&mut key))
        })
    }

    fn is_outdated<'a>(
        &'a self,
        cluster: ClusterId,
        encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<bool, ProviderError>> {
        Box::pin(async move {
            self.0.is_outdated(&cluster.to_string(), encrypted).await.map_err(failed)
        })
    }

    fn check_key<'a>(
        &'a self,
        cluster: ClusterId,
        encrypted: &'a [u8],
    ) -> BoxFuture<'a, Result<(), ProviderError>> {
        Box::pin(async move {
            let cluster = cluster.to_string();
            self.0.check_key(&cluster, encrypted).await.map_err(failed)
        })
    }

    fn renew(&self) -> BoxFuture<'_, Result<(), ProviderError>> {
        Box::pin(async move { self.0.renew().await.map_err(failed) })
    }
}
