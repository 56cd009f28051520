#!/bin/sh
# Installs something that builds, tests or benchmarks need, unless it is there: `install.sh WHAT`. What Debian does not
# package is stored in $HOLDFAST_CACHE. The last line printed is the path of the program, or the reason for a failure.
set -eu

fail() {
  echo "$*"
  exit 1
}

as_root() {
  if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -n "$@"; fi
}

# With HOLDFAST_NO_APT, prints a command for root and fails. install.rs matches the message.
announce() {
  command=$*
  [ "$(id -u)" -eq 0 ] || command="sudo sh -c '$command'"
  needed="system packages are needed: $command"
  [ -z "${HOLDFAST_NO_APT:-}" ] || fail "$needed"
}

# Installs Debian packages. The lists of a new machine are empty or old.
packages() {
  announce "apt-get update && apt-get install -y --no-install-recommends $*"
  echo "installing $*"
  if ! as_root apt-get update -q ||
    ! as_root env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "$@"; then
    fail "$needed"
  fi
}

# Downloads Debian packages into the current directory.
download() {
  apt-get download "$@" || { announce apt-get update && as_root apt-get update -q && apt-get download "$@"; }
}

# A Python environment with these packages.
python_with() {
  python3 -c "import sys; sys.exit(sys.version_info < (3, 15))" || fail "Python 3.15 or newer is not installed"
  if ! python3 -m venv --clear "$home"; then
    packages python3-venv
    python3 -m venv --clear "$home"
  fi
  "$home/bin/python" -m pip install --no-input --quiet "$@"
}

need_node() {
  node --eval "process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)" || fail "Node.js 26 or newer is not installed"
}

need_go() {
  go env GOVERSION | grep -E "^go1\.(2[7-9]|[3-9][0-9])" || fail "Go 1.27 or newer is not installed"
}

# The programs of these packages of conda-forge.
conda() {
  home=$HOLDFAST_CACHE/conda/$(echo "$*" | tr ' ' -)
  if [ ! -e "$home/complete" ]; then
    rm -rf "$home"
    micromamba create --yes --quiet --channel conda-forge --prefix "$home" "$@"
    touch "$home/complete"
  fi
  echo "$home/bin"
}

# Compiles the program of a crate, by name and version.
crate() {
  home=$HOLDFAST_CACHE/tools/$1-$2
  if [ ! -e "$home/bin/$1" ]; then
    # Without debug information, this takes half the time.
    CARGO_PROFILE_DEV_DEBUG=false cargo install --locked --debug --version "$2" \
      --root "$home" --target-dir "$home/build" "$1"
    rm -r "$home/build"
  fi
}

# Versions are pinned, so that a new release cannot break CI.
what=$1
set --
case $what in
build)
  # For RocksDB and its Rust bindings. Debian's libclang has headers only with the package for development.
  cxx=${CXX:-c++}
  command -v "${cxx%% *}" >/dev/null || set -- g++
  if [ -z "${LIBCLANG_PATH:-}" ] &&
    [ -z "$(ls /usr/lib/llvm*/lib/libclang.so /usr/lib*/libclang.so* /usr/local/lib*/libclang.so* 2>/dev/null)" ]; then
    # The compiler is a small addition, and builds RocksDB sooner.
    set -- "$@" libclang-dev clang
  fi
  [ $# -eq 0 ] || packages "$@"
  ;;
components | clippy)
  { cargo fmt --version && cargo clippy --version; } || rustup component add rustfmt clippy
  ;;
cargo-deny)
  if command -v micromamba >/dev/null; then conda cargo-deny=0.19.0; else crate cargo-deny 0.19.0; fi
  echo "$home/bin/cargo-deny"
  ;;
cargo-semver-checks)
  # It must support the rustdoc JSON of the workspace's `rust-version`.
  crate cargo-semver-checks 0.52.0
  echo "$home/bin/cargo-semver-checks"
  ;;
shellcheck)
  command -v shellcheck >/dev/null || packages shellcheck
  command -v shellcheck
  ;;
packaging)
  command -v dpkg-deb >/dev/null || fail "packages can be made only on Debian or a system that is based on it"
  command -v dpkg-shlibdeps >/dev/null || packages dpkg-dev
  ;;
image)
  # The packages in the container image, not pinned, so that it has Debian's security updates. The licenses of GCC's
  # libraries are in a package of their own.
  gcc=$(dpkg-query --show --showformat '${source:Package}' "libstdc++6:$(dpkg --print-architecture)")
  set -- base-files bash busybox ca-certificates "$gcc-base" libc6 libgcc-s1 libstdc++6 libtinfo6
  home=$HOLDFAST_CACHE/image/$(apt-cache show --no-all-versions "$@" | cksum | tr ' ' -)
  if [ ! -e "$home" ]; then
    rm -rf "$HOLDFAST_CACHE/image"
    mkdir -p "$home.partial"
    cd "$home.partial"
    download "$@"
    mv "$home.partial" "$home"
  fi
  echo "$home"
  ;;
verification)
  # For `cargo xtask dist --verify`, with the dependencies of Holdfast's package.
  while read -r file package; do
    [ -e "$file" ] || set -- "$@" "$package"
  done <<END
/bin/ip iproute2
/bin/kill procps
/usr/bin/systemd-analyze systemd
/usr/bin/umoci umoci
/usr/sbin/update-ca-certificates ca-certificates
END
  [ $# -eq 0 ] || packages "$@"
  ;;
/usr/bin/chromedriver)
  { [ -e "$what" ] && [ -e /usr/lib/chromium/chromium-headless-shell ]; } || packages chromium-driver chromium-headless-shell
  ;;
servers | /*)
  # Programs that tests start, with their packages: all, or the one with this path.
  while read -r file package; do
    case $what in
    servers | "$file"*) [ -e "$file" ] || set -- "$@" "$package" ;;
    esac
  done <<END
/usr/bin/jq jq
/usr/sbin/slapd slapd
/usr/bin/openssl openssl
/usr/lib/postgresql postgresql
/usr/sbin/mariadbd mariadb-server
/usr/bin/redis-server redis-server
/usr/sbin/sshd openssh-server
/usr/lib/rabbitmq rabbitmq-server
/usr/bin/gpg gnupg
/usr/bin/age age
/usr/bin/softhsm2-util softhsm2
/usr/bin/swtpm swtpm
/usr/bin/tpm2_activatecredential tpm2-tools
/usr/bin/prometheus prometheus
/usr/bin/amtool prometheus-alertmanager
/usr/sbin/nft nftables
/usr/sbin/ip iproute2
/usr/bin/valgrind valgrind
/usr/bin/strace strace
/usr/sbin/rsyslogd rsyslog
/usr/sbin/haproxy haproxy
/usr/bin/faketime faketime
/usr/bin/curl curl
/usr/bin/git git
/usr/bin/pkill procps
/usr/bin/promtool prometheus
/usr/bin/ssh openssh-client
/usr/bin/ssh-keygen openssh-client
END
  [ $# -eq 0 ] || packages "$@"
  ;;
hvac)
  home=$HOLDFAST_CACHE/python-3.15/hvac-2.4.0
  "$home/bin/python" -c "import hvac" || python_with hvac==2.4.0
  echo "$home/bin/python"
  ;;
api-clients)
  set -- grpcio==1.86.1 grpcio-health-checking==1.86.1 grpcio-reflection==1.86.1 grpcio-status==1.86.1 \
    openapi-python-client==0.29.1 openapi-schema-validator==0.9.0 ruff==0.17.9
  home=$HOLDFAST_CACHE/python-3.15/api-clients-$(echo "$*" | cksum | tr ' ' -)
  [ -e "$home/complete" ] || python_with "$@"
  touch "$home/complete"
  echo "$home/bin/python"
  ;;
moto)
  # Behaves like AWS.
  home=$HOLDFAST_CACHE/python-3.15/moto-5.2.7
  "$home/bin/python" -c "import moto" || python_with moto==5.2.7 flask flask-cors
  echo "$home/bin/moto_server"
  ;;
go)
  need_go
  # Fills Go's cache, which takes minutes that would count against the time limit of a test.
  go -C "$(dirname "$0")/../tests/clients/go" list -mod=readonly -export . >/dev/null
  command -v go
  ;;
plugins)
  # Published plugins, those in tests/plugins, and a Kerberos KDC.
  need_go
  [ -e /usr/sbin/krb5kdc ] || set -- krb5-kdc
  [ -e /usr/sbin/kadmin.local ] || set -- "$@" krb5-admin-server
  [ $# -eq 0 ] || packages "$@"
  set -- secrets-kv@v0.25.0 secrets-openldap@v0.17.0 auth-kerberos@v0.16.0
  home=$HOLDFAST_CACHE/plugins/$(echo "$*" | cksum | tr ' ' -)
  export CGO_ENABLED=0 GOBIN="$home"
  for plugin; do
    name=vault-plugin-${plugin%@*}
    [ -e "$home/$name" ] || go install -trimpath -ldflags="-s -w" "github.com/hashicorp/$name/cmd/vault-plugin-$plugin"
  done
  go -C "$(dirname "$0")/../tests/plugins" install -mod=readonly -trimpath -buildvcs=false -ldflags="-s -w" ./...
  echo "$home"
  ;;
oidc-provider)
  need_node
  home=$HOLDFAST_CACHE/node/oidc-provider@9.17.0
  if [ ! -e "$home/complete" ]; then
    npm install --ignore-scripts --no-audit --no-fund --prefix "$home" oidc-provider@9.17.0
    touch "$home/complete"
  fi
  echo "$home"
  ;;
azurite)
  # Microsoft's emulator of Azure Blob Storage.
  need_node
  home=$HOLDFAST_CACHE/node/azurite@3.38.0
  if [ ! -e "$home/complete" ]; then
    npm install --ignore-scripts --no-audit --no-fund --prefix "$home" azurite@3.38.0
    touch "$home/complete"
  fi
  echo "$home/node_modules/.bin/azurite-blob"
  ;;
axe-core)
  # The script that finds barriers to accessibility in a page.
  need_node
  home=$HOLDFAST_CACHE/node/axe-core@4.14.2
  if [ ! -e "$home/complete" ]; then
    npm install --ignore-scripts --no-audit --no-fund --prefix "$home" axe-core@4.14.2
    touch "$home/complete"
  fi
  echo "$home/node_modules/axe-core/axe.min.js"
  ;;
js-linters)
  need_node
  home=$HOLDFAST_CACHE/node/eslint@10.17.0-typescript@7.1.2
  if [ ! -e "$home/complete" ]; then
    npm install --ignore-scripts --no-audit --no-fund --prefix "$home" eslint@10.17.0 @eslint/js@10.0.1 typescript@7.1.2
    touch "$home/complete"
  fi
  echo "$home/node_modules"
  ;;
kubernetes)
  # The API server, its database and Helm.
  conda kubernetes-server=1.34.3 etcd=3.4.16 kubernetes-helm=4.2.0
  ;;
kubelet)
  # What tests/kubelet/bed.sh needs beside those. Debian's packages are unpacked, because they would start services.
  [ -e /usr/bin/openssl ] || set -- openssl
  [ -e /usr/sbin/ip ] || set -- "$@" iproute2
  [ $# -eq 0 ] || packages "$@"
  conda kubernetes-node=1.34.3 kubernetes-client=1.34.3 coredns=1.8.4
  if [ ! -e "$home/debian/complete" ]; then
    mkdir -p "$home/debian"
    cd "$home/debian"
    download containerd runc containernetworking-plugins busybox-static iptables libip4tc2 libip6tc2 libxtables12
    for package in *.deb; do
      dpkg-deb --extract "$package" .
      rm "$package"
    done
    touch complete
  fi
  echo "$home"
  ;;
actionlint)
  conda actionlint=1.7.12
  ;;
vault)
  conda vault=2.0.1
  ;;
terraform)
  conda terraform=1.15.5 terraform-provider-vault=5.9.0
  ;;
opentofu)
  conda opentofu=1.11.5
  ;;
seaweedfs)
  # An S3-compatible server.
  conda seaweedfs=4.18
  ;;
cosign)
  conda cosign=3.0.4
  ;;
x86_64-pc-windows-gnu | aarch64-apple-darwin)
  # The standard library for this target. Where rustup does not have it yet, conda-forge's source serves too.
  if [ -d "$(rustc --print target-libdir --target "$what")" ]; then
    echo compiled
  elif command -v micromamba >/dev/null; then
    conda "rust-src=$(rustc --version | cut -d ' ' -f 2)"
    echo "$home/lib/rustlib/src/rust/library"
  else
    rustup target add "$what"
    echo compiled
  fi
  ;;
mingw)
  command -v x86_64-w64-mingw32-gcc >/dev/null || set -- gcc-mingw-w64-x86-64-win32
  command -v zip >/dev/null || set -- "$@" zip
  [ $# -eq 0 ] || packages "$@"
  ;;
wine)
  { command -v wine && command -v jq && command -v unzip; } || packages wine wine64 jq unzip
  ;;
release)
  # The release that the test of rolling upgrades starts from, built from this clone's history.
  commit=$(cat "$(dirname "$0")/last-release")
  home=$HOLDFAST_CACHE/releases/$commit
  if [ ! -e "$home/holdfast" ]; then
    root=$(dirname "$0")/..
    git -C "$root" cat-file -e "$commit" || fail "this clone lacks commit $commit; run git fetch --unshallow"
    mkdir -p "$home/source"
    git -C "$root" archive "$commit" | tar -x -C "$home/source"
    # It shares the compiled dependencies in the cache, and RocksDB if that has the same version.
    ours=$(grep -A 1 '^name = "librocksdb-sys"' "$root/Cargo.lock")
    cd "$home/source"
    [ "$(grep -A 1 '^name = "librocksdb-sys"' Cargo.lock)" = "$ours" ] || unset ROCKSDB_LIB_DIR
    CARGO_INCREMENTAL=0 cargo --locked xtask build
    cp target/debug/holdfast "$home/partial"
    mv "$home/partial" "$home/holdfast"
    rm -r "$home/source"
  fi
  echo "$home/holdfast"
  ;;
etcd)
  # For benchmarks. Unpacked, because installing the packages would start a service.
  home=$HOLDFAST_CACHE/tools/etcd
  if [ ! -e "$home/usr/bin/etcdctl" ]; then
    mkdir -p "$home"
    cd "$home"
    download etcd-server etcd-client
    for package in *.deb; do
      dpkg-deb --extract "$package" .
      rm "$package"
    done
  fi
  echo "$home/usr/bin"
  ;;
*)
  fail "cannot install $what"
  ;;
esac
