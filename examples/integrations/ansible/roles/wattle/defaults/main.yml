---
# The Debian package, on the control machine.
wattle_package: wattle.deb

# A token from `wattle invite`. Only machines that have not joined yet need it.
wattle_invite: ""

# Settings, named like the flags of `wattle up`. They are merged into the defaults below.
wattle_settings: {}

wattle_default_settings:
  http: 0.0.0.0:8080
  # The package decides the version.
  no-upgrades: true
