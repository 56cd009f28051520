#!/bin/bash
# Kubernetes on one machine, with a real kubelet: `bed.sh IMAGE.tar...`. It needs root and cgroup v1.
#
# All of it runs in namespaces of its own, without a route out, and with /proc/sys read-only. Its files are in the current
# directory, which must be empty. When it is ready, it prints the ID of a process in these namespaces. It ends, and removes
# its cgroups, when its standard input closes.
set -euo pipefail
self=$(realpath "$0") state=$PWD debian=$HOLDFAST_KUBELET/debian
node=10.244.0.1
controllers="cpu cpuacct cpuset memory devices freezer blkio pids"
export PATH=$state/bin:$HOLDFAST_KUBERNETES:$HOLDFAST_KUBELET/bin:$debian/usr/bin:$debian/usr/sbin:/usr/sbin:/usr/bin:/sbin:/bin
export HOME=$state KUBECONFIG=$state/kubeconfig

await() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "timed out: $*" >&2 && return 1; }
    sleep 0.2
  done
}

start() {
  "$@" >"log/$1.log" 2>&1 &
}

# It lies below the caller's, whose limits still apply.
cgroup() {
  echo "/sys/fs/cgroup/$1$(awk -F: -v name="$1" '$2 ~ "(^|,)" name "(,|$)" { print $3 }' /proc/$$/cgroup)/holdfast-bed-$$"
}

outside() {
  mkdir bin cni lib log volumes
  trap remove EXIT
  for name in $controllers; do mkdir -p "$(cgroup "$name")"; done
  for file in cpus mems; do cat "$(cgroup cpuset)/../cpuset.$file" >"$(cgroup cpuset)/cpuset.$file"; done
  (
    for name in $controllers; do echo $BASHPID >"$(cgroup "$name")/cgroup.procs"; done
    exec unshare --mount "$self" --detach "$@"
  ) </dev/null >log/bed.log 2>&1 &
  await test -e unmapped
  read -r init _ <"/proc/$!/task/$!/children" || true
  for map in uid_map gid_map; do echo "0 0 65536" >"/proc/$init/$map"; done
  rm unmapped
  await test -e ready -o ! -e "/proc/$init"
  [ -e ready ] || { cat log/bed.log >&2 && exit 1; }
  echo "$init"
  cat >/dev/null
}

# When the first process of a PID namespace ends, the kernel ends all others, and their mounts go with them.
remove() {
  kill -KILL "${init:-$!}" 2>/dev/null || true
  for name in $controllers; do
    [ ! -e "$(cgroup "$name")" ] || await find "$(cgroup "$name")" -depth -type d -delete
  done
}

# The kubelet tolerates a read-only /proc/sys only in a user namespace, from which the machine's cgroups cannot be unmounted.
detach() {
  umount -R /sys/fs/cgroup
  exec unshare --user --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc \
    sh -c 'touch unmapped; while [ -e unmapped ]; do sleep 0.1; done; exec "$@"' sh "$self" --inside "$@"
}

isolate() {
  hostname node
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  for name in $controllers; do
    mkdir "/sys/fs/cgroup/$name"
    mount -t cgroup -o "$(grep -oE "[a-z_,]*\b$name\b[a-z_,]*" /proc/self/cgroup | head -1)" cgroup "/sys/fs/cgroup/$name"
  done
  mount --bind /proc/sys /proc/sys
  mount --bind /proc/sys/net /proc/sys/net
  mount -o remount,bind,ro /proc/sys
  mount -t tmpfs tmpfs /run
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount --make-rshared /
  ip link set lo up
  ip link add cni0 address 02:00:00:00:00:01 type bridge
  ip address add $node/24 dev cni0
  ip link set cni0 up
  ip route add 10.96.0.0/16 dev cni0
  echo 1 >/proc/sys/net/ipv4/ip_forward
}

credentials() {
  openssl genrsa -out accounts.key 2048
  openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -subj /CN=bed -days 7
  openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -subj /CN=kubernetes -days 7 \
    -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
    -addext "subjectAltName=IP:$node,IP:10.96.0.1,DNS:kubernetes.default.svc"
  echo "administrator,admin,admin,system:masters" >tokens.csv
  kubectl config set-cluster bed --server https://$node:6443 --certificate-authority ca.crt --embed-certs
  kubectl config set-credentials admin --token administrator
  kubectl config set-context bed --cluster bed --user admin
  kubectl config use-context bed
}

configure() {
  for name in iptables{,-save,-restore}; do
    cat >"bin/$name" <<END
#!/bin/sh
lib=$debian/usr/lib/$(uname -m)-linux-gnu
LD_LIBRARY_PATH=\$lib XTABLES_LIBDIR=\$lib/xtables exec $debian/usr/sbin/xtables-legacy-multi $name "\$@"
END
    chmod +x "bin/$name"
  done
  cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "busybox:test"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "$debian/usr/lib/cni", conf_dir = "$state/cni" }
END
  cat >cni/bed.conflist <<END
{"cniVersion": "1.0.0", "name": "bed", "plugins": [{"type": "bridge", "bridge": "cni0", "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "gateway": "$node", "routes": [{"dst": "10.96.0.0/16"}]}}]}
END
  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
address: $node
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: 10000
enforceNodeAllocatable: []
evictionHard: {memory.available: "0%", nodefs.available: "0%", nodefs.inodesFree: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
makeIPTablesUtilChains: false
clusterDNS: [$node]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: /var/lib/volume-plugins
END
  # The TTL and the cache are kubeadm's. Without them, no node would dial an old address.
  cat >Corefile <<END
cluster.local {
  bind $node
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG bed
    ttl 30
  }
  cache 30
}
END
}

# The pause image, and that of applications.
busybox_image() {
  mkdir -p busybox/root/{bin,tmp}
  cd busybox
  cp "$debian/bin/busybox" root/bin/
  for applet in $(root/bin/busybox --list); do [ -e "root/bin/$applet" ] || ln -s busybox "root/bin/$applet"; done
  tar -C root -cf layer.tar .
  cat >config.json <<END
{"architecture": "$(dpkg --print-architecture)", "os": "linux", "config": {"Env": ["PATH=/bin"], "Cmd": ["sleep", "inf"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -c-64)"]}}
END
  echo '[{"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": ["busybox:test", "debian:12-slim"]}]' >manifest.json
  tar -cf ../busybox.tar manifest.json config.json layer.tar
  cd ..
}

# They replace a provisioner. Local volumes get the pod's fsGroup, as most CSI volumes do.
volumes() {
  cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
END
  for number in $(seq 30); do
    mkdir "volumes/$number"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  storageClassName: local
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: $state/volumes/$number}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
END
  done
}

inside() {
  [ $$ = 1 ]
  isolate
  credentials
  configure
  start etcd --data-dir etcd --unsafe-no-fsync
  start containerd --config containerd.toml
  start kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address $node --advertise-address $node \
    --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens.csv --authorization-mode RBAC \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
    --service-account-issuer https://kubernetes.default.svc --service-cluster-ip-range 10.96.0.0/16 \
    --kubelet-preferred-address-types InternalIP
  busybox_image
  await ctr version
  for image in busybox.tar "$@"; do ctr -n k8s.io images import "$image"; done
  await kubectl get --raw /readyz
  start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file ca.crt \
    --service-account-private-key-file accounts.key --flex-volume-plugin-dir /var/lib/volume-plugins
  start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
  start kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip $node
  # Other values would be written to settings of the whole machine.
  start kube-proxy --kubeconfig kubeconfig --cluster-cidr 10.244.0.0/24 --masquerade-all --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
  start coredns -conf Corefile
  volumes | kubectl apply -f -
  await kubectl wait --for condition=Ready node/node
  await kubectl get serviceaccount default
  touch ready
  # As the first process, it reaps the orphans.
  while :; do wait || sleep 1; done
}

case ${1:-} in
--detach) detach "${@:2}" ;;
--inside) inside "${@:2}" ;;
*) outside "$@" ;;
esac
