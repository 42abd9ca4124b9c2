#!/bin/bash
# PID 1 of one of the lab's machines, which runs containerd, the kubelet and kube-proxy.
# Usage, by lab.py: machine.sh OWN_NUMBER NUMBER_OF_EACH_MACHINE...
set -euo pipefail
[ $$ = 1 ]
number=$1
shift
config=$(dirname "$0")/config
name=machine-$number address=10.88.0.1$number
daemon() { "$@" >>"$LAB/logs/$name-$1.log" 2>&1 & }

# --- The machine can write only to the lab's folder, and to memory. ---
hostname "$name"
umount --lazy /sys
mount -t sysfs -o ro sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs tmpfs /run
mount --bind /dev/null /dev/kmsg
mount --bind "$LAB" "$LAB"
for folder in lib log; do
    mkdir -p "$LAB/$name/$folder"
    mount --bind "$LAB/$name/$folder" "/var/$folder"
done
mount -o remount,bind,ro /
export TMPDIR=/run

# --- The kernel's settings are read-only, except for those of the machine's own network. ---
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
# The kubelet does not start unless it finds these values, so it gets plain files that have them.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

# --- lab.py connects eth0 to the bridge of the control plane. ---
until ip link set eth0 up; do sleep 0.2; done
ip link set lo up
ip address add "$address/24" dev eth0
ip route add default via 10.88.0.1
for other in "$@"; do
    [ "$other" = "$number" ] || ip route add "10.244.$other.0/24" via "10.88.0.1$other"
done
mkdir /run/cni
sed "s|SUBNET|10.244.$number.0/24|" "$config/network.conflist" >/run/cni/lab.conflist
ln -s "$CNI_PLUGINS" /run/cni-plugins

daemon containerd --config "$config/containerd.toml"
until ctr version; do sleep 0.2; done
daemon kubelet --config "$config/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "$address" \
    --node-labels "topology.kubernetes.io/zone=zone-$((number % 3))"
# With these zeros, kube-proxy leaves the kernel's settings alone.
daemon kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --cluster-cidr 10.244.0.0/16 \
    --oom-score-adj 0 --conntrack-max-per-core 0 \
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
# Like the control plane, it needs little CPU, but needs it at once.
renice -n -10 -p $!
wait
