#!/usr/bin/env bash
# Runs the archive for Windows under Wine, against a Linux server: `windows.sh SERVER DIRECTORY_OF_THE_ARCHIVE`.
# `cargo xtask windows` builds both.
set -euo pipefail
server=$1 dist=$2 work=$(mktemp -d)
unset "${!VAULT_@}" "${!HOLDFAST_@}" BROWSER DISPLAY WAYLAND_DISPLAY
# Wine must neither download its add-ons nor change the desktop's menus.
export HOME=$work WINEPREFIX=$work/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe='
export PATH=$work:$PATH WINEPATH=Z:$work
trap 'echo "failed in line $LINENO" >&2' ERR
trap 'set +e; jobs -p | xargs -r kill; wineserver -k; wineserver -w; wait; rm -rf "$work"' EXIT
(cd "$dist" && sha256sum --quiet --check SHA256SUMS)
cd "$work"
umask 022

holdfast() { wine holdfast.exe "$@"; }

# expect CODE TEXT COMMAND…: the command exits with this code, and its output contains the text.
expect() {
  local code=0 output
  output=$("${@:3}" 2>&1) || code=$?
  [[ $code == "$1" && $output == *"$2"* ]] && return
  echo "${*:3}: expected $1 and '$2', got $code and: $output" >&2
  return 1
}

# await TEXT FILE
await() {
  for _ in {1..600}; do
    grep -qsF "$1" "$2" && return
    sleep 0.1
  done
  expect 0 "$1" cat "$2"
}

# Wine derives the mode of a file from its ACL, and gives the owner's rights to the group too.
is_private() { expect 0 ---. stat --format %A. "$1"; }

"$server" dev --sealed --tls --listen 127.0.0.1:0 --data-dir data --state-file state.json >server.log 2>&1 &
unzip -q "$dist"/*.zip
expect 0 holdfast-cli jq .metadata.component.name sbom.cdx.json
# Rust needs this function of Windows 10, which Wine 8 lacks.
x86_64-w64-mingw32-gcc -shared -o bcryptprimitives.dll -x c - <<'END'
char SystemFunction036(void *, unsigned long);
int ProcessPrng(void *bytes, unsigned long long count) { return SystemFunction036(bytes, count); }
END
mkdir wine
wineserver -p60
wine wineboot >wine.log 2>&1
await https state.json
HOLDFAST_ADDR=$(jq -r '.nodes[0].api_addr' state.json)
HOLDFAST_CACERT=data/certs/ca.pem
export HOLDFAST_ADDR HOLDFAST_CACERT

# Key holders: a share with CRLF on standard input, and one at a hidden prompt.
expect 1 'would not keep' holdfast operator init --out NUL
expect 1 'cannot create' holdfast operator init --out keys-12:00.json
expect 0 '' holdfast operator init --shares 2 --threshold 2 --out keys.json --format json
is_private keys.json
mapfile -t shares < <(jq -r '.keys[]' keys.json)
expect 0 '' holdfast operator unseal - <<<"${shares[0]}"$'\r'
{ await hidden terminal && printf '%s\r' "${shares[1]}" && await finished terminal; } |
  script -qfc 'stty cols 200 rows 50; wine holdfast.exe ceremony; echo finished' terminal >/dev/null
expect 1 '' grep -F -e "${shares[1]:20:20}" terminal
expect 0 '"sealed": false' holdfast status --format json
expect 0 age1 holdfast ceremony enroll --out holder.key
is_private holder.key
expect 1 'already exists' holdfast ceremony enroll --out holder.key

# Operators.
expect 0 '' holdfast login - <<<"$(jq -r .root_token keys.json)"$'\r'
is_private wine/drive_c/users/*/.holdfast-token
expect 0 '' holdfast secrets enable --path app kv-v2
expect 0 '' holdfast kv put app/db password=- <<<$'first-secret\r'
expect 0 '"first-secret"' holdfast read app/data/db --format json
printf 'path "app/*" {\r\n  capabilities = ["read", "update"]\r\n}\r\n' >app.hcl
expect 0 '' holdfast policy write app '.\app.hcl'
expect 0 '' holdfast auth enable userpass
expect 0 '' holdfast write auth/userpass/users/ada password=long-enough-password policies=app
expect 0 '' holdfast operator snapshot save backup.snap
is_private backup.snap
expect 0 '' holdfast operator snapshot verify backup.snap
expect 0 '' holdfast cluster certs --name test --out 'new\certs' --node 1=127.0.0.1
is_private new/certs
expect 0 '' holdfast man --dir public
expect 1 r--. is_private public/holdfast.1

# A named key holder, whose key has a passphrase.
export HOLDFAST_KEY_PASSPHRASE='two words'
holdfast ceremony enroll --out named.key --passphrase >named.pub
expect 0 'New holder:' holdfast operator rekey --threshold 1 --holder ada=named.pub
expect 0 '1 of 2 shares' holdfast operator rekey - <<<"${shares[0]}"
expect 0 /ui/key-holders holdfast operator rekey - <<<"${shares[1]}"
expect 0 'are verified' holdfast ceremony --key named.key --yes
expect 0 '# cluster:' cat named.key.cluster
expect 0 '' holdfast operator seal --yes
for _ in {1..100}; do holdfast status >/dev/null || break; done
expect 0 'All nodes are unsealed' holdfast ceremony --key '.\named.key' --yes

# The browser gets the whole address. The cluster is its own identity provider, and Wine calls xdg-open.
printf '#!/bin/sh\necho "$@" >%s/page\n' "$work" >xdg-open
chmod +x xdg-open
expect 0 '' holdfast auth enable oidc
expect 0 '' holdfast write auth/oidc/config "oidc_discovery_url=$HOLDFAST_ADDR/v1/identity/oidc/provider/default" \
  "oidc_discovery_ca_pem=@$HOLDFAST_CACERT" oidc_client_id=id oidc_client_secret=secret default_role=web
expect 0 '' holdfast write auth/oidc/role/web user_claim=sub allowed_redirect_uris=http://localhost:0/oidc/callback
wine holdfast.exe login --method oidc port=0 >browser.log 2>&1 &
await '&state=' page
expect 0 "$(cat page)" cat browser.log

# Developers.
expect 0 '' holdfast login --method userpass username=ada password=- <<<$'long-enough-password\r'
expect 0 first-secret holdfast kv get --field password app/db
expect 2 'permission denied' holdfast policy list
printf '@echo got %%password%%\r\n@exit 42\r\n' >tool.cmd
expect 42 'got first-secret' holdfast run --secret app/db --no-mask -- tool
expect 42 'got ***' holdfast run --secret app/db -- '.\tool'
expect 255 '' holdfast run --secret app/db -- cmd /c exit 256
expect 127 absent holdfast run --secret app/db -- absent
mkfifo idle
wine holdfast.exe run --secret app/db --no-mask --watch -- cmd /c 'echo %password% & pause' <>idle >watch.log 2>&1 &
await first-secret watch.log
expect 0 '' holdfast kv put app/db password=second-secret
await second-secret watch.log
ln holdfast.exe Vault.EXE
expect 0 'Vault v' wine Vault.EXE -version

expect 1 'needs Linux' holdfast server
expect 1 'needs Linux' holdfast agent --config agent.hcl
expect 1 'needs Linux' holdfast run --secret app/db --files -- tool
expect 1 'needs Linux' holdfast status --addr unix:///agent.sock
expect 0 '' holdfast logout
expect 2 '' ls wine/drive_c/users/*/.holdfast-token
