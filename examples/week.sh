#!/usr/bin/env bash
# A week's operations on three nodes, in under a minute.  A client writes all the time, and each
# day ends with a check of every write that was ever acknowledged.
#
# Usage, as root on Linux: examples/week.sh NEW_DIRECTORY
# Needs ringleader, redis-cli, openssl, ip and mkfs.ext4.  Its network, mounts and processes are
# private and end with it.  The nodes' logs stay in the directory.
set -Eeuo pipefail

week() {
    day "Monday: set up and load"
    authority first
    cp first.pem ca.pem
    openssl rand -hex 16 | tee password >client-password
    for node in $NODES; do
        echo "127.0.1.${node#eu-} $node.test" >>hosts
        new_disk "$node"
        cluster_file >"$node/cluster.toml"
        certificate "$node" first
        start "$node"
    done
    status --wait 60
    write eu-1 1 1000
    keep_writing &
    writer=$!
    check

    day "Tuesday: rolling restart"
    for node in $NODES; do
        stop "$node"
        writes_go_on
        start "$node"
        all_is_well
    done
    check

    day "Wednesday: new authority, certificates and password"
    authority second
    cat first.pem second.pem | replace ca.pem
    openssl rand -hex 16 >>password
    reload # all accept the old and the new
    for node in $NODES; do certificate "$node" second; done
    old_password=$(cat client-password)
    tail -1 password | replace client-password
    reload # all use the new
    replace ca.pem <second.pem
    replace password <client-password
    reload # nobody accepts the old
    if grep -E "WRONGPASS|NOAUTH|verify failed" replies; then fail "a client was refused"; fi
    for node in $NODES; do says WRONGPASS client "$node" auth "$old_password"; done
    check

    day "Thursday: a machine dies; its name goes to another address and an empty disk"
    crash eu-2
    writes_go_on
    reports "eu-2 is down"
    umount eu-2/disk
    new_disk eu-2
    printf '127.0.1.%s %s.test\n' 1 eu-1 9 eu-2 3 eu-3 1<>hosts
    start eu-2 --refetch
    check

    day "Friday: a disk fills up"
    fallocate --length "$(($(df -B1 --output=avail eu-3/disk | tail -1) - 1000000))" eu-3/disk/junk
    eventually reports "eu-3: the disk is nearly full"
    eventually overflows eu-3 # nobody has listened
    if wait "${pid[eu-3]}"; then fail "eu-3 has exited without an error"; fi
    grep -o -m 1 "No space left" eu-3/log
    reports "eu-3 is down"
    writes_go_on
    rm eu-3/disk/junk
    start eu-3
    check

    day "Saturday: all lose power"
    crash $NODES
    for node in $NODES; do lose_unsynced_data "$node"; done
    for node in $NODES; do start "$node"; done
    check

    day "Sunday: back up, lose all disks, restore"
    acknowledged >before-backup
    ringleader backup --config eu-1/cluster.toml backup
    kill "$writer"
    check_writes
    crash $NODES
    now=$(date +%s)
    for node in $NODES; do
        umount "$node/disk"
        new_disk "$node"
        ringleader restore --config "$node/cluster.toml" --node "$node" --token "$now" backup
        start "$node"
    done
    all_is_well
    replace replies <before-backup # later writes may be missing
    check_writes
    eventually says OK client eu-1 set next week
    for node in $NODES; do stop "$node"; done
}

# --- Machines: each is a folder with a cluster file, a certificate and a small disk ---------------

NODES="eu-1 eu-2 eu-3"
declare -A pid

cluster_file() {
    cat <<END
name = "week"
shards = 3
replicas = 3
data_dir = "disk"
timing = { election_ms = 1000 } # the nodes share their CPUs with all else on this machine
password_file = "../password"
tls = { cert = "node.pem", key = "node.key", ca = "../ca.pem", clients = true, peers = true }
nodes = [
    { name = "eu-1", host = "eu-1.test" },
    { name = "eu-2", host = "eu-2.test" },
    { name = "eu-3", host = "eu-3.test" },
]
END
}

authority() {
    openssl req -x509 -newkey ed25519 -nodes -days 3650 -keyout "$1.key" -out "$1.pem" \
        -subj "/CN=$1" -addext keyUsage=critical,keyCertSign 2>>openssl.log
}

certificate() { # NODE AUTHORITY
    openssl req -newkey ed25519 -nodes -days 365 -keyout "$1/node.key" -out "$1/node.pem" \
        -CA "$2.pem" -CAkey "$2.key" -subj "/CN=$1" -addext basicConstraints=CA:false \
        -addext "subjectAltName=DNS:$1,DNS:$1.test" 2>>openssl.log
}

new_disk() {
    mkdir -p "$1/disk"
    rm -f "$1/image"
    mkfs.ext4 -q -m 0 -b 4096 "$1/image" 300M >/dev/null
    mount -o loop,commit=600 "$1/image" "$1/disk"
}

lose_unsynced_data() { # A copy of the device lacks what was only in the file system's cache.
    echo "never synced" >"$1/disk/proof"
    cp --sparse=always "$1/image" "$1/copy"
    umount "$1/disk"
    mv "$1/copy" "$1/image"
    mount -o loop "$1/image" "$1/disk"
    [ ! -s "$1/disk/proof" ] || fail "the cache of $1 has survived"
}

start() {
    ringleader serve --config "$1/cluster.toml" --node "$@" >>"$1/log" 2>&1 &
    pid[$1]=$!
}

stop() { kill "${pid[$1]}" && wait "${pid[$1]}"; }

crash() {
    for node; do kill -KILL "${pid[$node]}"; done
    for node; do wait "${pid[$node]}" || true; done
} 2>/dev/null

reload() {
    for node in $NODES; do
        local lines
        lines=$(wc -l <"$node/log")
        kill -HUP "${pid[$node]}"
        eventually says '"reloaded"' tail -n "+$((lines + 1))" "$node/log" >/dev/null
    done
    writes_go_on
}

# --- Clients --------------------------------------------------------------------------------------

client() { REDISCLI_AUTH=$(<client-password) redis-cli --tls --cacert ca.pem -h "$1.test" "${@:2}"; }

write() { # NODE FIRST LAST.  Key N gets N added: a reply names its write, and a repetition shows.
    seq "$2" "$3" | sed 's/.*/INCRBY & &/' | client "$1" >>replies 2>&1
}

keep_writing() {
    for ((n = 2000; ; n += 20)); do
        write "eu-$((n % 3 + 1))" $n $((n + 19)) || true
        sleep 0.02
    done
}

overflows() {
    head -c 2000000 /dev/urandom | client eu-1 -x set large >/dev/null
    grep -q "the disk failed" "$1/log"
}

# --- Checks ---------------------------------------------------------------------------------------

status() { ringleader status --config eu-1/cluster.toml "$@"; }
all_is_well() { status --wait 60 >screen || fail "$(cat screen)"; }
reports() { ! status --check >screen && grep "$1" screen; }

acknowledged() { grep -xE '[0-9]+' replies; }
has_written() { (($(acknowledged | wc -l) >= $1)); }
writes_go_on() { eventually has_written $(($(acknowledged | wc -l) + 80)); }
holds_all() { xargs -n 500 echo MGET <expected | client "$1" | cmp -s - expected; }

check_writes() {
    acknowledged >expected
    for node in $NODES; do eventually holds_all "$node"; done # an election may refuse a read
    echo "all $(wc -l <expected) acknowledged writes are there"
}

check() {
    all_is_well
    writes_go_on
    check_writes
}

day() { printf '\n== %s (%s s)\n' "$1" $SECONDS; }
fail() { echo "FAILED: $1" >&2 && exit 1; }
says() { grep "$1" <<<"$("${@:2}")"; }
replace() { cat >"$1.new" && mv "$1.new" "$1"; } # no reader sees half a file

eventually() {
    local end=$((SECONDS + 60))
    until "$@"; do
        ((SECONDS < end)) || fail "$*"
        sleep 0.1
    done
}

# --- Start again in private namespaces ------------------------------------------------------------

if [ "${2:-}" != --inside ]; then
    mkdir -m 700 "${1:?name a new directory}"
    exec unshare --mount-proc --net --pid --kill-child bash "$0" "$1" --inside
fi
cd "$1"
umask 077
trap 'fail "line $LINENO: $BASH_COMMAND"' ERR
trap 'exit 130' INT
trap 'rm -f eu-?/image' EXIT
ip link set lo up
touch hosts
mount --bind hosts /etc/hosts
week
