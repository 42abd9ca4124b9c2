# Keeps a node from starting until its volume has a whole backup.
trap 'exit 1' TERM

# A node that has data needs no backup, and neither does one that joins the initial nodes.
[ ! -e /data/node ] || exit 0
echo ",$PEERS" | grep -qF ",$HOSTNAME." || exit 0

echo "This pod waits until you copy a backup to /data/restore.backup in its container 'restore'."
echo "If the cluster is already restored, upgrade the release without the value 'restore' instead."
until [ -e /data/restore.backup ] && ringleader backup /data/restore.backup --verify; do
    sleep 2
done
