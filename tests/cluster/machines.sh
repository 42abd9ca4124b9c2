# Fresh machines for the manual's commands.  Only for private mount, network and process namespaces.
#
# A machine is an overlay of this one's root: all its changes stay in memory.  All machines share
# their working directory, which stands for copying files.
set -euo pipefail
[ $$ = 1 ]
umask 022
ip link set lo up
mkdir machines
mount -t tmpfs tmpfs machines
mkdir machines/clone

new_machine() { # NAME ADDRESS FOLDER...: the folders hold Python and the code under test
    local own=machines/$1 root=machines/$1/root
    ip address add "$2/32" dev lo
    mkdir -p "$own"/{changes,work,root}
    mount -t overlay -o "lowerdir=/,upperdir=$own/changes,workdir=$own/work" overlay "$root" || exit 77
    mount -t proc proc "$root/proc"
    for folder in dev run; do mount -t tmpfs tmpfs "$root/$folder"; done
    for device in null urandom; do cp -a "/dev/$device" "$root/dev/"; done
    for folder in "${@:3}"; do # the service's user must reach them
        chroot "$root" sh -ec 'mkdir -p "$0"; cd "$0"; until [ "$PWD" = / ]; do chmod o+x .; cd ..; done' "$folder"
    done
    for folder in "${@:3}"; do mount --bind -o ro "$folder" "$root$folder"; done
    mkdir "$root/run/clone"
    mount --bind machines/clone "$root/run/clone"
    cp -r stand-ins "$root/run/"
}

on() { # NAME COMMANDS
    COLUMNS=80 PATH=/run/stand-ins:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
        chroot "machines/$1/root" env -C /run/clone bash -euxo pipefail -c "$2"
}
