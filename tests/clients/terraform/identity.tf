# Entities, groups, MFA, identity tokens and the OIDC provider.

resource "vault_identity_entity" "ann" {
  name              = "EXAMPLE\\Ann"
  metadata          = { team = "web" }
  external_policies = true
}

resource "vault_identity_entity_policies" "ann" {
  entity_id = vault_identity_entity.ann.id
  policies  = [vault_policy.reader.name]
}

resource "vault_identity_entity_alias" "ann" {
  name           = "ann"
  canonical_id   = vault_identity_entity.ann.id
  mount_accessor = vault_auth_backend.plain["userpass"].accessor
}

resource "vault_identity_group" "staff" {
  name                       = "Staff"
  external_policies          = true
  external_member_entity_ids = true
  external_member_group_ids  = true
}

resource "vault_identity_group" "ops" {
  name     = "ops"
  type     = "external"
  policies = ["ops"]
}

resource "vault_identity_group_alias" "ops" {
  name           = "Ops"
  canonical_id   = vault_identity_group.ops.id
  mount_accessor = vault_ldap_auth_backend.ldap.accessor
}

resource "vault_identity_group_policies" "staff" {
  group_id = vault_identity_group.staff.id
  policies = [vault_policy.reader.name]
}

resource "vault_identity_group_member_entity_ids" "staff" {
  group_id          = vault_identity_group.staff.id
  member_entity_ids = [vault_identity_entity.ann.id]
}

resource "vault_identity_group_member_group_ids" "staff" {
  group_id         = vault_identity_group.staff.id
  member_group_ids = [vault_identity_group.ops.id]
}

resource "vault_identity_mfa_totp" "phone" {
  issuer = "Example"
}

resource "vault_identity_mfa_login_enforcement" "people" {
  name                  = "people"
  mfa_method_ids        = [vault_identity_mfa_totp.phone.method_id]
  auth_method_accessors = [vault_auth_backend.plain["userpass"].accessor]
}

resource "vault_identity_oidc" "all" {
  issuer = "https://secrets.example.com"
}

resource "vault_identity_oidc_key" "apps" {
  name      = "apps"
  algorithm = "ES256"
}

resource "vault_identity_oidc_role" "app" {
  name = "app"
  key  = vault_identity_oidc_key.apps.name
}

resource "vault_identity_oidc_key_allowed_client_id" "app" {
  key_name          = vault_identity_oidc_key.apps.name
  allowed_client_id = vault_identity_oidc_role.app.client_id
}

resource "vault_identity_oidc_assignment" "staff" {
  name       = "staff"
  entity_ids = [vault_identity_entity.ann.id]
  group_ids  = [vault_identity_group.staff.id]
}

resource "vault_identity_oidc_scope" "groups" {
  name     = "groups"
  template = "{\"groups\":{{identity.entity.groups.names}}}"
}

resource "vault_identity_oidc_client" "wiki" {
  name          = "wiki"
  key           = vault_identity_oidc_key.apps.name
  redirect_uris = ["https://wiki.example.com/callback"]
  assignments   = [vault_identity_oidc_assignment.staff.name]
}

resource "vault_identity_oidc_provider" "staff" {
  name               = "staff"
  issuer_host        = "secrets.example.com"
  allowed_client_ids = [vault_identity_oidc_client.wiki.client_id]
  scopes_supported   = [vault_identity_oidc_scope.groups.name]
}
