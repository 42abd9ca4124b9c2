#!/bin/bash
# PID 1 of the lab's control plane, which also has the machines' bridge and their DNS servers.
# Usage, by lab.py: control-plane.sh NUMBER_OF_EACH_MACHINE...
set -euo pipefail
[ $$ = 1 ]
# On a busy machine, Kubernetes should still react as soon as it would with CPUs of its own.
daemon() { nice -n -10 "$@" >>"$LAB/logs/$1.log" 2>&1 & }

mount -t tmpfs tmpfs /run
ip link set lo up
ip link add bridge0 address 02:00:00:00:00:01 up type bridge
ip address add 10.88.0.1/24 dev bridge0
# There is no default route, and no link leads out of the lab.
for number in "$@"; do ip route add "10.244.$number.0/24" via "10.88.0.1$number"; done

openssl genrsa -out /run/accounts.key 2048
daemon etcd --data-dir /run/etcd --unsafe-no-fsync
daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 \
    --advertise-address 10.88.0.1 --service-cluster-ip-range 10.96.0.0/16 \
    --cert-dir /run/certificates --token-auth-file "$LAB/tokens.csv" --authorization-mode RBAC \
    --service-account-issuer lab --service-account-key-file /run/accounts.key \
    --service-account-signing-key-file /run/accounts.key \
    --kubelet-preferred-address-types InternalIP
until kubectl get --raw /readyz; do sleep 1; done

alone=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
daemon kube-scheduler "${alone[@]}"
daemon kube-controller-manager "${alone[@]}" --flex-volume-plugin-dir /run/flex \
    --service-account-private-key-file /run/accounts.key \
    --root-ca-file /run/certificates/apiserver.crt
# Each machine has a server of its own, so their caches expire at different times.
for number in "$@"; do daemon coredns -conf "$LAB/Corefile" -dns.port "105$number"; done
wait
