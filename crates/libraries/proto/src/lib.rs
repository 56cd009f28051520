//! Code generated from the Protocol Buffers definitions in `proto/`. `cargo xtask reference` updates it.

/// Messages between nodes.
pub mod peer {
    /// Version 1.
    pub mod v1 {
        include!("generated/holdfast.peer.v1.rs");
    }
}

/// The public gRPC services, version 1.
pub mod v1 {
    include!("generated/holdfast.v1.rs");

    /// The encoded definitions, for server reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/holdfast.v1.bin");
}

/// The protocol between the Secrets Store CSI driver of Kubernetes and its providers.
pub mod secrets_store {
    include!("generated/v1alpha1.rs");
}

/// Envoy's secret discovery service.
pub mod envoy {
    include!("generated/envoy.service.secret.v3.rs");
}

/// The messages of Vault's database plugins.
pub mod dbplugin {
    include!("generated/dbplugin.v5.rs");
}

/// The messages of Vault's secrets and auth plugins.
pub mod backendplugin {
    include!("generated/backendplugin.rs");
}
