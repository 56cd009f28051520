# One of every kind of resource that Holdfast supports. `tests/system/vault/terraform.rs` applies
# it, with doubles in place of the clouds and SoftHSM in place of an HSM.

terraform {
  required_providers {
    vault = { source = "hashicorp/vault" }
  }
}

variable "postgres_port" { type = number }
variable "ldap_url" { type = string }
variable "aws_endpoint" { type = string }
variable "sts_endpoint" { type = string }
variable "azure_config" { type = map(string) }
variable "gcp_config" { type = map(string) }
variable "secret_manager" { type = map(string) }
variable "certificate" { type = string }
variable "csr" { type = string }
variable "private_key" { type = string }
variable "public_key" { type = string }

locals {
  # Nothing listens here. It stands for services that a resource names but does not call.
  unused = "https://127.0.0.1:1"
}

data "vault_policy_document" "reader" {
  rule {
    path         = "apps/data/*"
    capabilities = ["read", "list"]
    description  = "Reads the secrets of all applications."
  }
}

resource "vault_policy" "reader" {
  name   = "team/reader"
  policy = data.vault_policy_document.reader.hcl
}

resource "vault_password_policy" "long" {
  name   = "long"
  policy = <<-EOT
    length = 24
    rule "charset" {
      charset = "abcdefghijklmnopqrstuvwxyz0123456789"
    }
  EOT
}

resource "vault_audit" "file" {
  type    = "file"
  local   = true
  options = { file_path = "discard" }
}

resource "vault_audit_request_header" "forwarded" {
  name = "X-Forwarded-For"
  hmac = true
}

resource "vault_quota_config" "all" {
  enable_rate_limit_response_headers = true
}

resource "vault_quota_rate_limit" "apps" {
  name = "apps"
  path = "${vault_mount.apps.path}/"
  rate = 1000
}

resource "vault_sys_config_cors" "all" {
  allowed_origins = ["https://app.example.com"]
  allowed_headers = ["X-Custom"]
}
