# Auth methods.

resource "vault_auth_backend" "plain" {
  for_each = toset(["approle", "aws", "cert", "kubernetes", "userpass"])
  type     = each.key

  tune {
    default_lease_ttl  = "1h"
    max_lease_ttl      = "12h"
    listing_visibility = "unauth"
  }
}

resource "vault_approle_auth_backend_role" "app" {
  backend               = vault_auth_backend.plain["approle"].path
  role_name             = "app"
  token_policies        = [vault_policy.reader.name, "default"]
  token_bound_cidrs     = ["127.0.0.0/8", "10.0.0.0/8"]
  secret_id_bound_cidrs = ["127.0.0.1/32"]
  secret_id_ttl         = 3600
}

resource "vault_approle_auth_backend_role_secret_id" "app" {
  backend   = vault_approle_auth_backend_role.app.backend
  role_name = vault_approle_auth_backend_role.app.role_name
  metadata  = jsonencode({ host = "web" })
  ttl       = 3600
}

resource "vault_approle_auth_backend_login" "app" {
  backend   = vault_approle_auth_backend_role.app.backend
  role_id   = vault_approle_auth_backend_role.app.role_id
  secret_id = vault_approle_auth_backend_role_secret_id.app.secret_id
}

resource "vault_aws_auth_backend_client" "aws" {
  backend      = vault_auth_backend.plain["aws"].path
  access_key   = "AKIAEXAMPLE"
  secret_key   = "example"
  sts_endpoint = var.sts_endpoint
  sts_region   = "eu-west-1"
}

resource "vault_aws_auth_backend_config_identity" "aws" {
  backend      = vault_auth_backend.plain["aws"].path
  iam_alias    = "full_arn"
  iam_metadata = ["account_id", "canonical_arn"]
}

resource "vault_aws_auth_backend_sts_role" "other" {
  backend    = vault_auth_backend.plain["aws"].path
  account_id = "210987654321"
  sts_role   = "arn:aws:iam::210987654321:role/login"
}

resource "vault_aws_auth_backend_role" "app" {
  backend                  = vault_auth_backend.plain["aws"].path
  role                     = "app"
  auth_type                = "iam"
  bound_iam_principal_arns = ["arn:aws:iam::123456789012:role/app"]
  resolve_aws_unique_ids   = false
}

resource "vault_aws_auth_backend_login" "app" {
  backend                 = vault_aws_auth_backend_client.aws.backend
  role                    = vault_aws_auth_backend_role.app.role
  iam_http_request_method = "POST"
  iam_request_url         = base64encode(var.sts_endpoint)
  iam_request_body        = base64encode("Action=GetCallerIdentity&Version=2011-06-15")
  iam_request_headers = base64encode(jsonencode({
    Authorization = ["AWS4-HMAC-SHA256 Credential=AKIAEXAMPLE/20260101/eu-west-1/sts/aws4_request, SignedHeaders=host;x-amz-date, Signature=0"]
    X-Amz-Date    = ["20260101T000000Z"]
  }))
}

resource "vault_cert_auth_backend_role" "web" {
  backend          = vault_auth_backend.plain["cert"].path
  name             = "web"
  certificate      = var.certificate
  allowed_dns_sans = ["web.example.com"]
}

resource "vault_github_auth_backend" "github" {
  organization    = "example"
  organization_id = 7
  base_url        = "${local.unused}/"
}

resource "vault_github_team" "developers" {
  backend  = vault_github_auth_backend.github.id
  team     = "developers"
  policies = ["default"]
}

resource "vault_github_user" "ann" {
  backend  = vault_github_auth_backend.github.id
  user     = "ann"
  policies = ["default"]
}

resource "vault_jwt_auth_backend" "ci" {
  path                   = "ci"
  jwt_validation_pubkeys = [trimspace(var.public_key)]
  bound_issuer           = "https://ci.example.com"
}

resource "vault_jwt_auth_backend_role" "deploy" {
  backend           = vault_jwt_auth_backend.ci.path
  role_name         = "deploy"
  role_type         = "jwt"
  user_claim        = "sub"
  bound_audiences   = ["holdfast"]
  bound_claims_type = "glob"
  bound_claims      = { ref = "main,release/*" }
  claim_mappings    = { ref = "branch" }
}

resource "vault_kubernetes_auth_backend_config" "cluster" {
  backend              = vault_auth_backend.plain["kubernetes"].path
  kubernetes_host      = local.unused
  kubernetes_ca_cert   = var.certificate
  disable_local_ca_jwt = true
}

resource "vault_kubernetes_auth_backend_role" "app" {
  backend                                  = vault_auth_backend.plain["kubernetes"].path
  role_name                                = "app"
  bound_service_account_names              = ["app"]
  bound_service_account_namespace_selector = jsonencode({ matchLabels = { team = "web" } })
  audience                                 = "holdfast"
}

resource "vault_ldap_auth_backend" "ldap" {
  url      = var.ldap_url
  binddn   = "cn=search,dc=example"
  bindpass = "canary-search"
  userdn   = "ou=people,dc=example"
  userattr = "uid"
  groupdn  = "ou=groups,dc=example"
}

resource "vault_ldap_auth_backend_group" "ops" {
  backend   = vault_ldap_auth_backend.ldap.path
  groupname = "ops"
  policies  = ["ops", "default"]
}

resource "vault_ldap_auth_backend_user" "alice" {
  backend  = vault_ldap_auth_backend.ldap.path
  username = "alice"
  groups   = [vault_ldap_auth_backend_group.ops.groupname]
}

resource "vault_generic_endpoint" "ann" {
  path                 = "auth/${vault_auth_backend.plain["userpass"].path}/users/ann"
  ignore_absent_fields = true
  data_json            = jsonencode({ password = "example", policies = ["default"] })
}

resource "vault_token_auth_backend_role" "ci" {
  role_name        = "ci"
  allowed_policies = [vault_policy.reader.name]
  orphan           = true
  token_period     = 3600
}

resource "vault_token" "ci" {
  role_name = vault_token_auth_backend_role.ci.role_name
  policies  = [vault_policy.reader.name]
  renewable = true
  metadata  = { purpose = "deploy" }
}
