//! The texts of the built-in policies.

/// The initial text of `default`, which lets every token manage itself.
/// Operators may change the stored policy.
pub const DEFAULT_POLICY: &str = r#"# Every token has this policy, unless it was created with no_default_policy.
# The policy can be changed, but not deleted.

# Look up, renew and revoke the token itself.
path "auth/token/lookup-self" {
  capabilities = ["read", "update"]
}
path "auth/token/renew-self" {
  capabilities = ["update"]
}
path "auth/token/revoke-self" {
  capabilities = ["update"]
}

# Show the token's own capabilities, and why a request is denied.
path "sys/capabilities-self" {
  capabilities = ["update"]
}
path "sys/policies/test" {
  capabilities = ["update"]
}
path "sys/internal/ui/resultant-acl" {
  capabilities = ["read"]
}

# Read the token's own entity.
path "identity/entity/id/{{identity.entity.id}}" {
  capabilities = ["read"]
}
path "identity/entity/name/{{identity.entity.name}}" {
  capabilities = ["read"]
}

# Set up an authenticator app. This works once for each method.
path "identity/mfa/method/totp/generate" {
  capabilities = ["update"]
}

# Log in to other applications, for which this cluster is the identity provider.
path "identity/oidc/provider/+/authorize" {
  capabilities = ["read", "update"]
}

# Use the token's private secrets.
path "cubbyhole/*" {
  capabilities = ["create", "read", "update", "patch", "delete", "list", "scan"]
}

# Look up and renew leases by their ids.
path "sys/renew" {
  capabilities = ["update"]
}
path "sys/leases/renew" {
  capabilities = ["update"]
}
path "sys/leases/lookup" {
  capabilities = ["update"]
}

# Wrap and unwrap responses.
path "sys/wrapping/wrap" {
  capabilities = ["update"]
}
path "sys/wrapping/lookup" {
  capabilities = ["read", "update"]
}
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}

# Generate random bytes and hashes.
path "sys/tools/*" {
  capabilities = ["update"]
}
"#;

/// The initial text of `default-ceiling`. It grants nothing, because tokens of earlier versions
/// may already have a policy of this name.
pub(crate) const CEILING_POLICY: &str = "\
# Vault limits the agents of its agent registry with this policy. Holdfast has no agent registry,
# so the policy limits nothing. Like any other, it grants its rules to the tokens that have it.
# The policy can be changed, but not deleted.
";

/// What a read of `response-wrapping` shows. The pipeline enforces this without a policy.
pub(crate) const WRAPPING_RULES: &str = r#"# Only wrapping tokens have this policy. It cannot be changed or assigned.
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
"#;
