# Secrets engines other than PKI.

resource "vault_mount" "apps" {
  path      = "apps"
  type      = "kv"
  options   = { version = "2" }
  seal_wrap = true
}

resource "vault_kv_secret_backend_v2" "apps" {
  mount        = vault_mount.apps.path
  max_versions = 5
}

resource "vault_kv_secret_v2" "web" {
  mount     = vault_kv_secret_backend_v2.apps.mount
  name      = "web/database"
  data_json = jsonencode({ password = "example", port = 5432 })

  custom_metadata {
    max_versions = 3
    data         = { owner = "web" }
  }
}

resource "vault_mount" "legacy" {
  path = "legacy"
  type = "kv"
}

resource "vault_kv_secret" "legacy" {
  path      = "${vault_mount.legacy.path}/web"
  data_json = jsonencode({ password = "example" })
}

resource "vault_generic_secret" "legacy" {
  path      = "${vault_mount.legacy.path}/generic"
  data_json = jsonencode({ password = "example" })
}

resource "vault_mount" "transit" {
  path = "transit"
  type = "transit"
}

resource "vault_transit_secret_backend_key" "orders" {
  backend            = vault_mount.transit.path
  name               = "orders"
  deletion_allowed   = true
  auto_rotate_period = 86400
}

resource "vault_transit_secret_cache_config" "transit" {
  backend = vault_mount.transit.path
  size    = 500
}

resource "vault_mount" "ssh" {
  path = "ssh"
  type = "ssh"
}

resource "vault_ssh_secret_backend_ca" "ssh" {
  backend              = vault_mount.ssh.path
  generate_signing_key = true
  key_type             = "ed25519"
}

resource "vault_ssh_secret_backend_role" "people" {
  backend                 = vault_mount.ssh.path
  name                    = "people"
  key_type                = "ca"
  allow_user_certificates = true
  allowed_users           = "ann,bob"
  default_extensions      = { permit-pty = "" }

  allowed_user_key_config {
    type    = "rsa"
    lengths = [3072, 4096]
  }
}

resource "vault_mount" "database" {
  path = "database"
  type = "database"
}

resource "vault_database_secret_backend_connection" "postgres" {
  backend       = vault_mount.database.path
  name          = "postgres"
  allowed_roles = ["*"]

  postgresql {
    connection_url = "postgres://{{username}}:{{password}}@127.0.0.1:${var.postgres_port}/postgres?sslmode=disable&application_name=secrets"
    username       = "admin"
    password       = "canary-admin"
  }
}

resource "vault_database_secret_backend_role" "reader" {
  backend             = vault_mount.database.path
  name                = "reader"
  db_name             = vault_database_secret_backend_connection.postgres.name
  creation_statements = ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}';"]
  default_ttl         = 3600
}

resource "vault_database_secret_backend_static_role" "app" {
  backend         = vault_mount.database.path
  name            = "app"
  db_name         = vault_database_secret_backend_connection.postgres.name
  username        = "app"
  rotation_period = 86400
}

resource "vault_database_secrets_mount" "others" {
  path = "databases"

  mysql {
    name              = "mysql"
    connection_url    = "{{username}}:{{password}}@tcp(127.0.0.1:1)/"
    username          = "admin"
    password          = "example"
    verify_connection = false
  }

  redis {
    name              = "redis"
    host              = "127.0.0.1"
    port              = 1
    username          = "admin"
    password          = "example"
    verify_connection = false
  }
}

resource "vault_ldap_secret_backend" "ldap" {
  url      = var.ldap_url
  binddn   = "cn=manager,dc=example"
  bindpass = "canary-manager"
  userdn   = "ou=people,dc=example"
  userattr = "cn"
}

resource "vault_ldap_secret_backend_dynamic_role" "guest" {
  mount         = vault_ldap_secret_backend.ldap.path
  role_name     = "guest"
  creation_ldif = "dn: cn={{.Username}},ou=people,dc=example\nobjectClass: person\ncn: {{.Username}}\nsn: guest\nuserPassword: {{.Password}}\n"
  deletion_ldif = "dn: cn={{.Username}},ou=people,dc=example\nchangetype: delete\n"
}

resource "vault_ldap_secret_backend_static_role" "alice" {
  mount           = vault_ldap_secret_backend.ldap.path
  role_name       = "alice"
  username        = "Alice"
  rotation_period = 86400
}

resource "vault_ldap_secret_backend_library_set" "shared" {
  mount                 = vault_ldap_secret_backend.ldap.path
  name                  = "shared"
  service_account_names = ["Bo"]
}

resource "vault_aws_secret_backend" "aws" {
  access_key   = "AKIAEXAMPLE"
  secret_key   = "example"
  region       = "eu-west-1"
  iam_endpoint = var.aws_endpoint
  sts_endpoint = var.aws_endpoint
}

resource "vault_aws_secret_backend_role" "deploy" {
  backend         = vault_aws_secret_backend.aws.path
  name            = "deploy"
  credential_type = "iam_user"
  policy_document = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "s3:*", Resource = "*" }]
  })
}

resource "vault_aws_secret_backend_static_role" "app" {
  backend         = vault_aws_secret_backend.aws.path
  name            = "app"
  username        = "app"
  rotation_period = 86400
}

resource "vault_azure_secret_backend" "azure" {
  subscription_id = var.azure_config.subscription_id
  tenant_id       = var.azure_config.tenant_id
  client_id       = var.azure_config.client_id
  client_secret   = var.azure_config.client_secret
}

resource "vault_gcp_secret_backend" "gcp" {
  default_lease_ttl_seconds = 3600
}

# The provider lacks the fields `endpoint` and `ca_cert`, which lead to the doubles.
resource "vault_generic_endpoint" "cloud" {
  for_each = {
    azure = { mount = vault_azure_secret_backend.azure.path, config = var.azure_config }
    gcp   = { mount = vault_gcp_secret_backend.gcp.path, config = var.gcp_config }
  }

  path           = "${each.value.mount}/config"
  data_json      = jsonencode(each.value.config)
  disable_read   = true
  disable_delete = true
}

resource "vault_azure_secret_backend_role" "reader" {
  depends_on = [vault_generic_endpoint.cloud]
  backend    = vault_azure_secret_backend.azure.path
  role       = "reader"
  ttl        = 3600
  tags       = ["team:web"]

  azure_roles {
    role_name = "Reader"
    scope     = "/subscriptions/sub/resourceGroups/web"
  }

  azure_groups {
    group_name = "staff"
  }
}

resource "vault_gcp_secret_roleset" "viewer" {
  depends_on   = [vault_generic_endpoint.cloud]
  backend      = vault_gcp_secret_backend.gcp.path
  roleset      = "viewer"
  project      = "proj"
  secret_type  = "access_token"
  token_scopes = ["https://www.googleapis.com/auth/pubsub"]

  binding {
    resource = "//cloudresourcemanager.googleapis.com/projects/proj"
    roles    = ["roles/viewer"]
  }
}

resource "vault_gcp_secret_static_account" "app" {
  depends_on            = [vault_generic_endpoint.cloud]
  backend               = vault_gcp_secret_backend.gcp.path
  static_account        = "app"
  service_account_email = "app@proj.iam.gserviceaccount.com"
  secret_type           = "service_account_key"
}

resource "vault_gcp_secret_impersonated_account" "app" {
  depends_on            = [vault_generic_endpoint.cloud]
  backend               = vault_gcp_secret_backend.gcp.path
  impersonated_account  = "app"
  service_account_email = "app@proj.iam.gserviceaccount.com"
  token_scopes          = ["https://www.googleapis.com/auth/pubsub"]
  ttl                   = 1800
}

resource "vault_kubernetes_secret_backend" "kubernetes" {
  path                 = "kubernetes"
  kubernetes_host      = local.unused
  kubernetes_ca_cert   = var.certificate
  service_account_jwt  = "example"
  disable_local_ca_jwt = true
}

resource "vault_kubernetes_secret_backend_role" "deploy" {
  backend                       = vault_kubernetes_secret_backend.kubernetes.path
  name                          = "deploy"
  allowed_kubernetes_namespaces = ["production", "staging"]
  service_account_name          = "deploy"
  extra_labels                  = { team = "web" }
}

resource "vault_rabbitmq_secret_backend" "rabbitmq" {
  connection_uri    = local.unused
  username          = "admin"
  password          = "example"
  verify_connection = false
}

resource "vault_rabbitmq_secret_backend_role" "consumer" {
  backend = vault_rabbitmq_secret_backend.rabbitmq.path
  name    = "consumer"
  tags    = "management"

  vhost {
    host      = "/"
    configure = ""
    read      = ".*"
    write     = ""
  }
}
