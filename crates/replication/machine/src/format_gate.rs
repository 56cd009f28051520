//! The table of format gates: each capability that nodes of an earlier version would misread, with the first format of
//! the cluster that has it. See `format.rs`.
//!
//! Invariant: the number of a gate never changes once it is on `main`.

use crate::format::Formats;

/// A capability that may be used only when the cluster has reached a certain format. Only this table can create one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FormatGate(u32);

impl FormatGate {
    const fn since(format: u32) -> Self {
        let newest = Formats::SUPPORTED.newest;
        assert!(format <= newest, "increase `NEWEST` in format.rs");
        Self(format)
    }

    /// The first format with this capability.
    #[must_use]
    pub const fn format(self) -> u32 {
        self.0
    }

    /// Whether a cluster with this format has the capability.
    #[must_use]
    pub const fn is_open_at(self, format: u32) -> bool {
        format >= self.0
    }
}

// Sorted by format, then by name. The schema test of `holdfast-barrier` reads the numbers from this source.
impl FormatGate {
    /// Rows that are written from then on are hashed faster; see `digest.rs`.
    pub const FASTER_DIGEST: Self = Self::since(2);
    /// The cluster's format is stored in a row. A cluster without that row has format 1.
    pub const FORMAT_ROW: Self = Self::since(2);

    /// ACME has a maximum TTL, and permitted and excluded IP ranges for challenges.
    pub const ACME_LIMITS: Self = Self::since(3);
    /// AppRole, Kubernetes and userpass logins add metadata to the entity alias.
    pub const ALIAS_METADATA: Self = Self::since(3);
    /// The `file_path` of an audit device can name a stream, such as `stdout`.
    pub const AUDIT_STREAMS: Self = Self::since(3);
    /// Roles of the AWS auth method store the unique IDs of their principals, and alias metadata.
    pub const AWS_AUTH_UNIQUE_IDS: Self = Self::since(3);
    /// An AWS role that was written with `policy` issues federation tokens at `sts/{name}`.
    pub const AWS_FEDERATION_ON_STS: Self = Self::since(3);
    /// Azure roles have an explicit maximum TTL and a sign-in audience.
    pub const AZURE_ROLE_OPTIONS: Self = Self::since(3);
    /// The certificate auth method has `allowed_organizations` and settings for alias metadata.
    pub const CERT_AUTH_OPTIONS: Self = Self::since(3);
    /// Database connections store a rotation schedule, driver options and `verify_connection`.
    pub const DATABASE_CONNECTION_OPTIONS: Self = Self::since(3);
    /// Dynamic and static database roles can name a password policy.
    pub const DATABASE_PASSWORD_POLICIES: Self = Self::since(3);
    /// Configurations and entities store the fields of Vault that are only read back.
    pub const INERT_FIELDS: Self = Self::since(3);
    /// JWT roles store the JSON types of `bound_claims`, optional group claims and alias metadata.
    pub const JWT_TYPED_CLAIMS: Self = Self::since(3);
    /// The LDAP auth method has `sAMAccountName` logins, users without an entry and alias metadata.
    pub const LDAP_AUTH_OPTIONS: Self = Self::since(3);
    /// The LDAP secrets engine has TTLs, and can skip the rotation of an imported account.
    pub const LDAP_ENGINE_OPTIONS: Self = Self::since(3);
    /// MFA methods have `max_validation_attempts`.
    pub const MFA_ATTEMPT_LIMIT: Self = Self::since(3);
    /// A mount stores its inert fields, and the older type name under which it was enabled.
    pub const MOUNT_TYPE_ALIASES: Self = Self::since(3);
    /// PKI mounts have `max_crl_entries`.
    pub const PKI_CRL_ENTRY_LIMIT: Self = Self::since(3);
    /// PKI roles have `serial_number_source`.
    pub const PKI_SERIAL_NUMBER_SOURCE: Self = Self::since(3);
    /// Rate limit quotas have `group_by` and absolute exempt paths.
    pub const QUOTA_GROUPING: Self = Self::since(3);
    /// The header of a snapshot states the cluster's format and instance.
    pub const SNAPSHOT_STATES_FORMAT: Self = Self::since(3);

    /// ACME accounts store their directory, and when they were created and revoked.
    pub const ACME_ACCOUNT_DETAILS: Self = Self::since(4);
    /// Audit devices accept absolute paths, `mode` and inert options.
    pub const AUDIT_FILE_OPTIONS: Self = Self::since(4);
    /// The AWS auth method has a secret key, STS roles for other accounts and more STS endpoints.
    pub const AWS_AUTH_CLIENT: Self = Self::since(4);
    /// `iam_groups` limit the credentials of every type of AWS role.
    pub const AWS_GROUPS_FOR_STS: Self = Self::since(4);
    /// AWS roles have the serial number of an MFA device.
    pub const AWS_MFA_SERIAL: Self = Self::since(4);
    /// The AWS secrets engine has fallback endpoints and regions for STS.
    pub const AWS_STS_FALLBACKS: Self = Self::since(4);
    /// The AWS secrets engine stores `max_retries` as written, and caps it on use.
    pub const AWS_UNCAPPED_RETRIES: Self = Self::since(4);
    /// Azure roles create applications with tags and with any sign-in audience.
    pub const AZURE_APPLICATION_OPTIONS: Self = Self::since(4);
    /// New mounts of the certificate auth method add no alias metadata by default.
    pub const CERT_AUTH_METADATA_OPT_IN: Self = Self::since(4);
    /// All nodes enforce the CORS settings.
    pub const CORS: Self = Self::since(4);
    /// Database connections have a TLS server name, all MySQL parameters and written forms.
    pub const DATABASE_PARAMETERS: Self = Self::since(4);
    /// Static database roles can skip the rotation of an imported account.
    pub const DATABASE_SKIP_IMPORT_ROTATION: Self = Self::since(4);
    /// Google Cloud accounts store their IAM bindings.
    pub const GCP_BINDINGS: Self = Self::since(4);
    /// The GitHub auth method can be mounted.
    pub const GITHUB_AUTH: Self = Self::since(4);
    /// The policy names of entities and groups keep the client's case.
    pub const IDENTITY_POLICY_CASE: Self = Self::since(4);
    /// Settings that cannot work yet are stored with a warning.
    pub const INCOMPLETE_SETTINGS: Self = Self::since(4);
    /// The JWT auth method has `jwks_pairs`, provider settings and written forms.
    pub const JWT_PROVIDERS: Self = Self::since(4);
    /// KV secrets store who changed them.
    pub const KV_AUTHORS: Self = Self::since(4);
    /// A KV mount stores when it was upgraded from version 1.
    pub const KV_UPGRADE_TIME: Self = Self::since(4);
    /// A new group can have more members than one transaction can add.
    pub const LARGE_GROUPS: Self = Self::since(4);
    /// The LDAP auth method rotates its bind password, and has more of Vault's name settings.
    pub const LDAP_AUTH_ROOT_ROTATION: Self = Self::since(4);
    /// Static LDAP roles store the previous password.
    pub const LDAP_LAST_PASSWORD: Self = Self::since(4);
    /// The LDAP secrets engine has a password `length`.
    pub const LDAP_PASSWORD_LENGTH: Self = Self::since(4);
    /// Managed keys store the fields of Vault that are only read back.
    pub const MANAGED_KEY_INERT_FIELDS: Self = Self::since(4);
    /// A stored certificate can be revoked after its issuer was deleted.
    pub const PKI_DELETED_ISSUERS: Self = Self::since(4);
    /// PKI roles for Ed25519 store `key_bits` as written, and do not enforce it.
    pub const PKI_ED25519_KEY_BITS: Self = Self::since(4);
    /// Issuers enforce their name constraints, unless an operator disables the check.
    pub const PKI_NAME_CONSTRAINT_CHECKS: Self = Self::since(4);
    /// The `policy_identifiers` of a PKI role can be JSON objects.
    pub const PKI_POLICY_QUALIFIERS: Self = Self::since(4);
    /// `delta_rebuild_interval` can be shorter than a minute.
    pub const PKI_SHORT_DELTA_INTERVAL: Self = Self::since(4);
    /// PKI roles store the order of the subject's attributes, and new roles use Vault's.
    pub const PKI_SUBJECT_ORDER: Self = Self::since(4);
    /// A tidy operation stores the details that only `tidy-status` shows.
    pub const PKI_TIDY_DETAILS: Self = Self::since(4);
    /// The cluster paths of a PKI mount keep their trailing slashes.
    pub const PKI_TRAILING_SLASHES: Self = Self::since(4);
    /// ACL policies can have more kinds of names and literals, and can be larger.
    pub const POLICY_NAMES_AND_SIZES: Self = Self::since(4);
    /// Token roles store the type `default-batch`, and which deprecated fields were written.
    pub const TOKEN_ROLE_DEFAULT_BATCH: Self = Self::since(4);
    /// Versions of transit keys store a certificate chain.
    pub const TRANSIT_CERTIFICATE_CHAINS: Self = Self::since(4);
    /// All nodes send the custom headers of the web UI.
    pub const UI_HEADERS: Self = Self::since(4);
    /// The history of the cluster's versions is stored.
    pub const VERSION_HISTORY: Self = Self::since(4);
    /// Records store the form in which fields were written, where Vault reads it back.
    pub const WRITTEN_FORMS: Self = Self::since(4);

    /// There is a ring of outcomes and a revision; see `dedupe` and `revision.rs`.
    pub const RING_AND_REVISION: Self = Self::since(5);

    /// The Azure auth method can be mounted.
    pub const AZURE_AUTH: Self = Self::since(6);
    /// Secrets engines and automated snapshots can use the node's cloud identity.
    pub const CLOUD_IDENTITY: Self = Self::since(6);
    /// Database connections can use external plugins.
    pub const DATABASE_PLUGINS: Self = Self::since(6);
    /// The Google Cloud auth method can be mounted.
    pub const GCP_AUTH: Self = Self::since(6);
    /// Google Cloud bindings can name buckets, datasets, functions and other nested resources.
    pub const GCP_MORE_RESOURCES: Self = Self::since(6);
    /// An invitation stores further names for the new node's certificate.
    pub const INVITATION_TLS_NAMES: Self = Self::since(6);
    /// The JWT auth method stores a service account for Google Workspace.
    pub const JWT_GOOGLE_WORKSPACE: Self = Self::since(6);
    /// Sync destinations have more settings, and can use the node's cloud identity.
    pub const SYNC_DESTINATION_OPTIONS: Self = Self::since(6);

    /// Data can be imported from Vault, and records store what keeps it working as it did there.
    pub const VAULT_MIGRATION: Self = Self::since(7);

    /// Every member keeps the voters' promise that read leases rely on.
    pub const READ_LEASES: Self = Self::since(8);

    /// The display name, further TLS names, trusted proxies and read leases are settings of the cluster.
    pub const CLUSTER_SETTINGS: Self = Self::since(9);
    /// The leader reserves a contended key for the node whose proposal asks for it.
    pub const KEY_RESERVATIONS: Self = Self::since(9);
    /// Logins, leases, certificate revocations and new mounts no longer write a row that all of them share.
    pub const UNSHARED_ROWS: Self = Self::since(9);

    /// Key holders have names, the cluster keeps their encrypted shares, and it records proofs of custody.
    pub const KEY_HOLDERS: Self = Self::since(10);
    /// A restore has an ID, which the credentials that are created after it store.
    pub const RESTORE_IDS: Self = Self::since(10);

    /// Nodes inject faults into themselves, and the results of game days are stored.
    pub const GAME_DAYS: Self = Self::since(11);

    /// Nodes refuse the clients that a migration has suspended, and match its aliases as Vault does.
    pub const MIGRATION_SUSPENSIONS: Self = Self::since(11);

    /// The deletion of a record can be blind.
    pub const BLIND_DELETES: Self = Self::since(12);

    /// All nodes follow the cluster setting `vault_create_update`.
    pub const VAULT_CREATE_UPDATE: Self = Self::since(13);

    /// Dates have an offset from cluster time, and jumps of time are recorded.
    pub const CALENDAR: Self = Self::since(14);

    /// A disabled mount keeps its data until it is purged, and a mount can be restored from a snapshot.
    pub const UNDO: Self = Self::since(15);

    /// A schedule archives the log, and an unseal checks the MACs of a restored archive.
    pub const CONTINUOUS_BACKUP: Self = Self::since(16);

    /// Each named key holder has proposals of their own, a seal has a time, and the holders have an address.
    pub const HOLDER_PROPOSALS: Self = Self::since(17);
    /// The cluster CA and the audit key can be rotated, and a restore notes the keys that it revives.
    pub const TRUST_ROTATION: Self = Self::since(17);

    /// Any write can have an idempotency key and a deadline.
    pub const ATTEMPT_MARKS: Self = Self::since(18);

    /// A restore carries schedules, lease expiries and the numbers of transit key versions over, and retention keeps what
    /// an earlier setting has promised.
    pub const CARRIED_PROMISES: Self = Self::since(19);
    /// Schedules can save to Azure Blob Storage and Google Cloud Storage, and S3 has more settings.
    pub const MORE_OBJECT_STORES: Self = Self::since(19);

    /// Each PKI issuer and key has its own record, and an index finds it.
    pub const PKI_ISSUER_RECORDS: Self = Self::since(20);
    /// The cluster tracks what predates a theft of its state.
    pub const THEFT_TRACKING: Self = Self::since(20);
    /// A cron schedule that earlier releases would read differently is stored with a mark.
    pub const VAULT_CRON: Self = Self::since(20);

    /// Users can be invited and offboarded, and can change their own password.
    pub const INVITATIONS: Self = Self::since(21);

    /// A cluster serves no clients while its setup is pending, and an invitation can be bound to an address.
    pub const SELF_FORMING: Self = Self::since(22);

    /// Secrets and auth plugins can be mounted, and all nodes follow the cluster setting `sandbox_database_plugins`.
    pub const PLUGIN_MOUNTS: Self = Self::since(23);
}
