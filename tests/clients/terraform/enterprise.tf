# Resources that need Raft or Vault Enterprise.

resource "vault_namespace" "team" {
  path            = "team"
  custom_metadata = { owner = "platform" }
}

resource "vault_namespace" "project" {
  namespace = vault_namespace.team.path
  path      = "project"
}

resource "vault_mount" "in_namespace" {
  namespace = vault_namespace.project.path_fq
  path      = "secret"
  type      = "kv-v2"
}

resource "vault_quota_lease_count" "database" {
  name       = "database"
  path       = "${vault_mount.database.path}/"
  max_leases = 100
}

resource "vault_raft_autopilot" "all" {
  cleanup_dead_servers      = true
  min_quorum                = 3
  server_stabilization_time = "10s"
}

resource "vault_raft_snapshot_agent_config" "daily" {
  name             = "daily"
  interval_seconds = 86400
  retain           = 7
  storage_type     = "local"
  path_prefix      = "daily"
  local_max_space  = 1000000000
}

resource "vault_secrets_sync_aws_destination" "aws" {
  name              = "aws"
  granularity       = "secret-path"
  region            = "eu-west-1"
  access_key_id     = "AKIAEXAMPLE"
  secret_access_key = "example"
}

resource "vault_secrets_sync_gh_destination" "github" {
  name             = "github"
  granularity      = "secret-key"
  access_token     = "example"
  repository_owner = "example"
  repository_name  = "app"
}

resource "vault_secrets_sync_azure_destination" "azure" {
  name          = "azure"
  granularity   = "secret-path"
  key_vault_uri = local.unused
  tenant_id     = "tenant"
  client_id     = "client"
  client_secret = "example"
}

locals {
  secret_manager_credentials = jsonencode(merge(
    jsondecode(var.gcp_config.credentials),
    { token_uri = "${var.secret_manager.endpoint}/token" },
  ))
}

resource "vault_secrets_sync_gcp_destination" "gcp" {
  name                 = "gcp"
  granularity          = "secret-path"
  secret_name_template = "{{ .SecretPath }}"
  project_id           = "proj"
  credentials          = local.secret_manager_credentials
}

# The provider lacks the fields `endpoint` and `ca_cert`, which lead to the double.
resource "vault_generic_endpoint" "secret_manager" {
  path           = "sys/sync/destinations/gcp-sm/${vault_secrets_sync_gcp_destination.gcp.name}"
  data_json      = jsonencode(merge(var.secret_manager, { credentials = local.secret_manager_credentials }))
  disable_read   = true
  disable_delete = true
}

resource "vault_secrets_sync_association" "web" {
  depends_on  = [vault_generic_endpoint.secret_manager]
  type        = vault_secrets_sync_gcp_destination.gcp.type
  name        = vault_secrets_sync_gcp_destination.gcp.name
  mount       = vault_kv_secret_v2.web.mount
  secret_name = vault_kv_secret_v2.web.name
}

resource "vault_managed_keys" "all" {
  pkcs {
    name               = "signing"
    library            = "hsm"
    key_label          = "signing"
    curve              = "P256"
    allow_generate_key = true
    # The provider requires both. Holdfast takes the PIN from the node's configuration, and the
    # mechanism from the type of the key.
    pin       = "unused"
    mechanism = "0x1041"
  }
}
