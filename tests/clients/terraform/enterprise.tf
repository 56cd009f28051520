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
