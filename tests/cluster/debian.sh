#!/bin/bash
# A Debian machine for tests/cluster/debian.py, in namespaces of its own.
#
#     debian.sh bootstrap BASE                   make the root that all machines begin with
#     debian.sh enter BASE DISK [MOUNT]... -- COMMAND...
#
# `enter` runs a command as PID 1, on an overlay whose changes are in DISK. Each MOUNT is
# OPTIONS:SOURCE:TARGET, as in ro:/src:/src.
set -euo pipefail
umask 022
base=$2

if [ "$1" = bootstrap ]; then
    packages=systemd,systemd-sysv,dbus,openssh-server,python3-venv,iproute2,procps,ca-certificates
    packages+=,haproxy,rclone,redis-tools,mmdebstrap,buildah,podman,crun,netavark,aardvark-dns,iptables
    mmdebstrap --variant=minbase --include=$packages bookworm "$base"
    : >"$base/etc/machine-id"
    : >"$base/etc/resolv.conf"
    chroot "$base" sh -ec '
        systemctl disable haproxy podman podman-auto-update podman-restart
        systemctl mask timers.target getty.target
        mkdir -p /root/.ssh && cd /root/.ssh
        ssh-keygen -q -t ed25519 -N "" -f id_ed25519 && cp id_ed25519.pub authorized_keys
        echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >known_hosts'
    exit
fi

[ $$ = 1 ]
disk=$3 root=$3/root
shift 3
mkdir -p "$disk"/{changes,work,root}
mount -t overlay -o "lowerdir=$base,upperdir=$disk/changes,workdir=$disk/work" overlay "$root"
mount -t proc proc "$root/proc"
# The kernel's settings are those of the real machine, except for the network's.
mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
mount --rbind "$root/proc/sys" "$root/proc/sys"
mount -o remount,bind,ro "$root/proc/sys"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
for folder in dev run; do mount -t tmpfs -o mode=755 tmpfs "$root/$folder"; done
cp -a /dev/{null,zero,full,random,urandom,tty} "$root/dev/"
mkdir -p "$root"/{dev/pts,dev/shm,.old}
mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts"
ln -s pts/ptmx "$root/dev/ptmx"
ln -s /proc/self/fd "$root/dev/fd"
while [ "$1" != -- ]; do
    IFS=: read -r options source target <<<"$1"
    if [ -d "$source" ]; then mkdir -p "$root$target"; else touch "$root$target"; fi
    mount --bind -o "$options" "$source" "$root$target"
    shift
done
shift
cd "$root"
pivot_root . .old
umount -l /.old
mount --make-rshared /
exec setpriv --bounding-set \
    -sys_module,-sys_time,-sys_boot,-sys_rawio,-syslog,-audit_control,-audit_read,-wake_alarm "$@"
