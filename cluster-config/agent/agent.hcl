# Example for `holdfast agent --config agent.hcl`. The syntax is Vault Agent's, whose files work too.

vault {
  address = "https://10.0.0.1:8200,https://10.0.0.2:8200"   # tried in turn; HOLDFAST_ADDR overrides it
  ca_cert = "/etc/holdfast/ca.pem"
}

# The auto-auth method: approle, aws, azure, cert, device, gcp, jwt, kubernetes, ldap, token_file or userpass. Without this block, it uses the
# identity that `holdfast device enroll` gave the machine.
auto_auth {
  method "approle" {
    config {
      role_id_file_path   = "/etc/holdfast/role-id"
      secret_id_file_path = "/etc/holdfast/secret-id"

      # Keep the secret ID for the next start. Otherwise the agent deletes the file after a login and needs a new one after each restart, as
      # for roles with secret_id_num_uses=1.
      remove_secret_id_file_after_reading = false
    }
  }

  # Optional: a token sink, for programs that read their token from a file.
  # sink "file" { config { path = "/run/app/token" mode = 0600 } }
}

# A template that is rendered again when a secret changes. The command runs after each change. It takes up to five minutes
# (static_secret_render_interval in template_config), or a second if a policy also grants these capabilities:
#   path "sys/events/subscribe/kv*" { capabilities = ["read"] }
#   path "secret/data/app/*"        { capabilities = ["read", "subscribe"] }
template {
  destination          = "/etc/app/database.conf"
  perms                = "0640"
  error_on_missing_key = true
  contents             = <<-EOT
    {{- with secret "secret/app/db" }}
    user = {{ .Data.data.user }}
    password = {{ .Data.data.password }}
    {{- end }}
    EOT
  exec {
    command = ["systemctl", "reload", "app"]
    timeout = "30s"
  }
}

# Or supervise the program: pass secrets as environment variables, and restart it when they change.
# env_template "DB_PASSWORD" { contents = "{{ with secret \"secret/app/db\" }}{{ .Data.data.password }}{{ end }}" }
# exec { command = ["/usr/local/bin/app"] }

# Certificates for Envoy, which are renewed at half of their TTL. envoy.yaml uses them. The role was created with
#   holdfast write pki/roles/mesh require_cn=false key_type=ec allowed_uri_sans='spiffe://example.com/*' ttl=1h
# and a policy of the agent grants `update` on pki/issue/mesh.
envoy {
  address     = "/run/holdfast-envoy.sock"
  socket_mode = "0660"                                      # by default, only the agent's user can connect
  certificate "spiffe://example.com/app" { role = "mesh" }  # mount = "pki" and ttl are optional
}

# A local API proxy for Vault clients, which then need neither a token nor a CA certificate. Anyone who can open the socket can
# use the agent's token. With "tcp", that is every user of this machine.
listener "unix" {
  address     = "/run/holdfast-agent.sock"
  socket_mode = "0660"
}
# listener "tcp" { address = "127.0.0.1:8100" tls_disable = true require_request_header = true }

api_proxy {
  use_auto_auth_token = true
}

# Identical requests share a response, and leases are reused. During an outage of the cluster, cached secrets are
# served for up to this time.
cache {
  outage_time = "10m"
}
