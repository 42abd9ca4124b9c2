# Keeps a node from starting until its volume has a whole backup.
trap 'exit 1' TERM

if [ -e /data/node ]; then
    echo "This volume already has data, so nothing is restored to it."
    exit 0
fi
# A pod that is not among the initial nodes gets its data from them.
echo ",$PEERS" | grep -qF ",$HOSTNAME." || exit 0

echo "This pod waits until you copy a backup to /data/restore.backup in its container 'restore'."
echo "If the cluster is already restored, upgrade the release without the value 'restore' instead."
until [ -e /data/restore.backup ] && ringleader backup /data/restore.backup --verify; do
    sleep 2
done
