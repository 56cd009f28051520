# The tests add the key holders.
cluster:
  adminServiceAccount: true
  backup:
    skip: true
  setup:
    policies/app.hcl: |
      path "secret/data/app/*" { capabilities = ["read", "subscribe"] }
      path "sys/events/subscribe/kv*" { capabilities = ["read"] }
    app.hcl: |
      path "auth/kubernetes/role/app" {
        bound_service_account_names      = ["app"]
        bound_service_account_namespaces = ["default"]
        audience                         = "holdfast"
        token_policies                   = ["app"]
        token_ttl                        = "1h"
      }
auth:
  audience: holdfast
server:
  antiAffinity: preferred
  drainSeconds: 3
  secrets: [seal]
  seals:
    - {type: key-file, name: file, path: /etc/holdfast/secrets/seal/key}
  env:
    - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
