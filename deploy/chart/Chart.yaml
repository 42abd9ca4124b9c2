apiVersion: v2
name: ringleader
description: A replicated store for Redis clients, with a lock service for ZooKeeper clients.
type: application
# The chart has the version of the release whose settings it uses.
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.30.0-0"
