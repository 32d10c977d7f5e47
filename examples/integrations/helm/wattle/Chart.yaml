apiVersion: v2
name: wattle
description: A Wattle node on each machine of the cluster
type: application
version: 0.4.0
appVersion: "0.4.0"
