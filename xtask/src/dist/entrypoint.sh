#!/bin/bash
# The image's entry point: `holdfast`, unless the container asks for a dev server as it would ask Vault's image.
# bash passes on variables with any name, which `holdfast run` needs.
set -e

# Testcontainers sets only a variable.
if [[ $# == 0 && -n $VAULT_DEV_ROOT_TOKEN_ID$VAULT_DEV_LISTEN_ADDRESS ]]; then
  set -- server -dev
fi
program=holdfast
if [[ $1 == vault ]]; then
  program=vault
  shift
fi
if [[ $1 == server && $* =~ \ --?dev($|[-=\ ]) ]]; then
  program=vault
  export VAULT_DEV_LISTEN_ADDRESS=${VAULT_DEV_LISTEN_ADDRESS:-0.0.0.0:8200}
  if [[ -n $VAULT_LOCAL_CONFIG ]]; then
    config=$(mktemp)
    printf '%s\n' "$VAULT_LOCAL_CONFIG" >"$config"
    set -- "$@" "-config=$config"
  fi
fi
exec "$program" "$@"
