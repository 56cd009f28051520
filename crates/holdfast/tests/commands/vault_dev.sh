#!/bin/sh
# Starts `vault server -dev` as a test harness does. Each command must succeed.
set -eux
mkdir config
echo 'log_format = "json"  ui = true' >config/a.hcl
mkfifo errors
vault server --dev -dev-ha -dev-kv-v1 -log-level=INFO -config=config -dev-plugin-dir=config \
  -dev-listen-address=:0 -dev-root-token-id= -dev-cluster-json=cluster -log-file=log >out 2>errors &
server=$!
trap 'kill $server' EXIT
exec 3<errors
head -2 <&3 >warnings
grep 'does not apply "ui"' warnings

# The warning precedes the start of the node, so this request is sent early.
VAULT_ADDR=http://127.0.0.1:$(sed -n 's/^warning: plain HTTP on 0.0.0.0:\([0-9]*\):.*/\1/p' warnings)
export VAULT_ADDR
vault status
vault write secret/a b=c
test "$(vault list secret | tail -n +3)" = a
grep -x "Root Token: $(cat .vault-token)" out
grep '^==> Vault server started' out
grep "$VAULT_ADDR" cluster
grep -q '^{' log

# The node sees the client's address, not the relay's.
vault write auth/token/roles/local token_bound_cidrs=127.0.0.1/32
VAULT_TOKEN=$(vault token create -role=local -policy=default -field=token) vault token lookup

vault operator seal
vault operator unseal "$(sed -n 's/^Unseal Key: //p' out)"
