//! Code generated from the Protocol Buffers definitions in `proto/`.

/// Messages between nodes.
pub mod peer {
    /// Version 1.
    pub mod v1 {
        tonic::include_proto!("holdfast.peer.v1");
    }
}

/// The public gRPC services, version 1.
pub mod v1 {
    tonic::include_proto!("holdfast.v1");

    /// The encoded definitions, for server reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("holdfast.v1");
}

/// The protocol between the Secrets Store CSI driver of Kubernetes and its providers.
pub mod secrets_store {
    tonic::include_proto!("v1alpha1");
}

/// Envoy's secret discovery service.
pub mod envoy {
    tonic::include_proto!("envoy.service.secret.v3");
}

/// The messages of Vault's database plugins.
pub mod dbplugin {
    tonic::include_proto!("dbplugin.v5");
}
