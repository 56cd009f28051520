# A root CA, an intermediate CA and an imported CA.

resource "vault_mount" "pki" {
  for_each              = toset(["root", "intermediate", "imported"])
  path                  = "pki/${each.key}"
  type                  = "pki"
  max_lease_ttl_seconds = 315360000
}

resource "vault_pki_secret_backend_key" "root" {
  backend  = vault_mount.pki["root"].path
  type     = "internal"
  key_name = "root"
  key_type = "ec"
  key_bits = 256
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend      = vault_mount.pki["root"].path
  type         = "existing"
  key_ref      = vault_pki_secret_backend_key.root.key_id
  common_name  = "Example Root"
  organization = "Example"
  country      = "US"
  ttl          = "87600h"
  issuer_name  = "root"
}

resource "vault_pki_secret_backend_issuer" "root" {
  backend     = vault_pki_secret_backend_root_cert.root.backend
  issuer_ref  = vault_pki_secret_backend_root_cert.root.issuer_id
  issuer_name = "root"
}

resource "vault_pki_secret_backend_config_issuers" "root" {
  backend = vault_pki_secret_backend_issuer.root.backend
  default = vault_pki_secret_backend_issuer.root.issuer_id
}

resource "vault_pki_secret_backend_intermediate_cert_request" "intermediate" {
  backend     = vault_mount.pki["intermediate"].path
  type        = "internal"
  common_name = "Example Intermediate"
  key_type    = "ec"
  key_bits    = 256
}

resource "vault_pki_secret_backend_root_sign_intermediate" "intermediate" {
  backend     = vault_pki_secret_backend_root_cert.root.backend
  csr         = vault_pki_secret_backend_intermediate_cert_request.intermediate.csr
  common_name = "Example Intermediate"
  format      = "pem_bundle"
  ttl         = "43800h"
  revoke      = true
}

resource "vault_pki_secret_backend_intermediate_set_signed" "intermediate" {
  backend     = vault_mount.pki["intermediate"].path
  certificate = vault_pki_secret_backend_root_sign_intermediate.intermediate.certificate
}

resource "vault_pki_secret_backend_config_ca" "imported" {
  backend    = vault_mount.pki["imported"].path
  pem_bundle = "${var.private_key}${var.certificate}"
}

resource "vault_pki_secret_backend_config_urls" "intermediate" {
  backend                 = vault_mount.pki["intermediate"].path
  issuing_certificates    = ["https://secrets.example.com/v1/pki/intermediate/ca"]
  crl_distribution_points = ["https://secrets.example.com/v1/pki/intermediate/crl"]
}

resource "vault_pki_secret_backend_config_cluster" "intermediate" {
  backend = vault_mount.pki["intermediate"].path
  path    = "https://secrets.example.com/v1/pki/intermediate"
}

resource "vault_pki_secret_backend_config_acme" "intermediate" {
  backend    = vault_pki_secret_backend_config_cluster.intermediate.backend
  enabled    = true
  eab_policy = "always-required"
  depends_on = [vault_pki_secret_backend_intermediate_set_signed.intermediate]
}

resource "vault_pki_secret_backend_acme_eab" "client" {
  backend = vault_pki_secret_backend_config_acme.intermediate.backend
}

resource "vault_pki_secret_backend_config_auto_tidy" "intermediate" {
  backend           = vault_mount.pki["intermediate"].path
  enabled           = true
  tidy_cert_store   = true
  interval_duration = "24h"
}

resource "vault_pki_secret_backend_crl_config" "intermediate" {
  backend      = vault_pki_secret_backend_intermediate_set_signed.intermediate.backend
  expiry       = "48h"
  auto_rebuild = true
}

resource "vault_pki_secret_backend_role" "web" {
  backend            = vault_pki_secret_backend_intermediate_set_signed.intermediate.backend
  name               = "web"
  allowed_domains    = ["example.com"]
  allow_subdomains   = true
  allow_bare_domains = true
  key_type           = "ec"
  key_bits           = 256
  ttl                = 7776000

  policy_identifier {
    oid = "1.2.3.4"
    cps = "https://example.com/cps"
  }
}

resource "vault_pki_secret_backend_cert" "web" {
  backend     = vault_pki_secret_backend_role.web.backend
  name        = vault_pki_secret_backend_role.web.name
  common_name = "www.example.com"
  revoke      = true
}

resource "vault_pki_secret_backend_sign" "web" {
  backend     = vault_pki_secret_backend_role.web.backend
  name        = vault_pki_secret_backend_role.web.name
  csr         = var.csr
  common_name = "example.com"
}
