image:
  # The name in the packaged archive. Load that on each machine, or push it to your registry.
  repository: localhost/wattle
  # Default: the chart's appVersion.
  tag: ""
imagePullSecrets: []
# An image with `chown`, which gives the data folder to the node's user.
initImage: busybox:1.37

# An existing Secret, whose key `invite` has a token from `wattle invite`.
inviteSecret: wattle-invite

# The folder on each machine with the node's key and stores. It outlives the release.
# Default: /var/lib/wattle-NAMESPACE-RELEASE.
dataPath: ""

# Ports on each machine. 0 turns off the API or the metrics; the latter need no token.
ports:
  mesh: 4747
  http: 8080
  api: 4748
  metrics: 0

# Nodes outside the cluster to connect to, as HOST:PORT.
join: []

# Time for running calls to finish when a pod stops.
drainSeconds: 10

# Further settings, named like the flags of `wattle up`. For example: label: [cell=hq].
settings:
  api-host: [localhost]
  log-json: true
  no-mdns: true
  # The image decides the version.
  no-upgrades: true

service:
  type: ClusterIP
  port: 80

resources:
  requests:
    cpu: 100m
    memory: 128Mi
nodeSelector:
  kubernetes.io/os: linux
tolerations: []
