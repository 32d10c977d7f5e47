# A mesh of three nodes. WATTLE_INVITE must hold an invitation with three uses.
name: wattle

x-node: &node
  image: ${WATTLE_IMAGE:-localhost/wattle:0.4.0}
  command: [up, --invite, /run/secrets/invite]
  restart: unless-stopped
  stop_grace_period: 30s
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  secrets: [invite]
  configs:
    - source: settings
      target: /etc/wattle/wattle.toml
  # Healthy if the node responds, unless all peers that it reaches refuse it.
  healthcheck:
    test: >-
      nodes=$$(wattle node ls --json) && case $$nodes in *'"connected": true'*) ;; *'"refused_by"'*) exit 1 ;; esac
    interval: 10s

services:
  one:
    <<: *node
    hostname: one
    volumes: ["one:/var/lib/wattle"]
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:4748:4748"]
  two:
    <<: *node
    hostname: two
    volumes: ["two:/var/lib/wattle"]
    ports: ["127.0.0.1:8081:8080"]
  three:
    <<: *node
    hostname: three
    volumes: ["three:/var/lib/wattle"]
    ports: ["127.0.0.1:8082:8080"]

configs:
  # Settings are in a file, because a node would remember a flag that is later removed.
  settings:
    content: |
      join = ["one:4747", "two:4747", "three:4747"]
      http = "0.0.0.0:8080"
      api = "0.0.0.0:4748"
      api-host = ["localhost"]
      metrics = "0.0.0.0:9464"
      no-mdns = true
      no-upgrades = true

secrets:
  invite:
    environment: WATTLE_INVITE

volumes:
  one:
  two:
  three:
