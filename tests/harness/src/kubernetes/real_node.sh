#!/bin/bash
# Runs containerd and a kubelet. It is the first process of new mount, pid, cgroup, uts and ipc namespaces, so every
# container ends with it. Arguments: the node's directory, the harness's directory under /run, the node's address,
# then NAME=PATH for each cgroup hierarchy. The container runtime and the kubelet are on PATH.
set -eu
[ $$ = 1 ] || { echo "this script runs only inside the namespaces that the harness makes" >&2; exit 1; }
node=$1 shared=$2 address=$3
shift 3
cd "$node"
echo node >/proc/sys/kernel/hostname

# Show only this node's subtree of each cgroup hierarchy.
mkdir cgroup run
mount -t tmpfs none cgroup
for group in "$@"; do
  mkdir "cgroup/${group%%=*}"
  mount --bind "${group#*=}" "cgroup/${group%%=*}"
done
umount -R /sys/fs/cgroup
mount --move cgroup /sys/fs/cgroup

# Both programs write to fixed paths under these directories.
mount -t tmpfs none run
mkdir "run/${shared#/run/}"
mount --bind "$shared" "run/${shared#/run/}"
mount --rbind run /run
cd "$node"
mount -t tmpfs none /var/lib
mount -t tmpfs none /var/log

# A kubelet sets six sysctls of the whole machine, kernel.panic among them. It gets plain files in their place,
# and all other sysctls outside the network namespace become read-only.
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
for key in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
  cat "/proc/sys/$key" >"${key//\//.}"
  mount --bind "${key//\//.}" "/proc/sys/$key"
done
# Shared only within this namespace: unshare has already made every mount private.
mount --make-rshared /

containerd --config containerd.toml >containerd.log 2>&1 &
containerd=$!
tar -C image/root -cf image/layer.tar .
layer=$(sha256sum <image/layer.tar | cut -c1-64)
sed -i "s/LAYER/$layer/" image/config.json
tar -C image -cf image.tar manifest.json config.json layer.tar
# ctr waits for a missing socket, but gives up at once on a socket that containerd has bound and does not listen on yet.
until ctr version >/dev/null 2>&1; do
  if ! kill -0 "$containerd" 2>/dev/null; then
    cat containerd.log
    exit 1
  fi
  sleep 0.2
done
ctr -n k8s.io images import image.tar
[ ! -e extra-image.tar ] || ctr -n k8s.io images import extra-image.tar

if [ -e kube-proxy.json ]; then
  # This setting and kube-proxy's rules belong to the node's network namespace.
  echo 1 >/proc/sys/net/ipv4/ip_forward
  kube-proxy --config kube-proxy.json >kube-proxy.log 2>&1 &
fi
[ ! -e services.sh ] || . ./services.sh
kubelet --config kubelet.json --kubeconfig ../admin.kubeconfig --cert-dir pki --node-ip "$address" --oom-score-adj 0 &
wait -n
