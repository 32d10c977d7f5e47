#!/bin/sh
# Boots an in-memory overlay of a Debian in a container, and runs steps.sh in it: trial.sh DEBIAN FOLDER. The folder
# has the steps and their files, and receives their log.
set -eu
debian=$1 trial=$2

mount -t tmpfs -o mode=0755 wattle-trial "$trial/memory"
cd "$trial/memory"
mkdir changes work root control
mount -t overlay -o "lowerdir=$debian,upperdir=$PWD/changes,workdir=$PWD/work" wattle-trial root

# Start only Debian's essential units and the steps.
rm -f root/etc/systemd/system/*.wants/* root/etc/machine-id
ln -sf /dev/null root/etc/systemd/system/getty.target
cat >root/etc/systemd/system/wattle-trial.service <<'UNIT'
[Unit]
After=dbus.service

[Service]
Type=oneshot
ExecStart=/bin/sh /trial/steps.sh
StandardOutput=append:/trial/log
StandardError=inherit
UNIT
mkdir -p root/etc/systemd/system/multi-user.target.wants
ln -s ../wattle-trial.service root/etc/systemd/system/multi-user.target.wants/

# Use a private /run, which holds the state of containers.
mount -t tmpfs -o mode=0755 wattle-trial /run
# Give the container's systemd its own control group, without access to those above it.
mount -t cgroup2 wattle-trial control
group=control/wattle-trial-$(basename "$trial")
mkdir "$group"
boot() {
    sh -c 'echo $$ >"$1/cgroup.procs" && shift && exec "$@"' sh "$group" env SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 \
        systemd-nspawn --quiet --register=no --keep-unit --private-network --link-journal=no --directory=root --bind="$trial:/trial" \
        --console=pipe --boot systemd.log_target=null </dev/null >"$trial/console" 2>&1
}
# The exit status of a container that reboots (systemd-nspawn@.service).
restarts=133
status=$restarts
while [ "$status" = "$restarts" ]; do
    status=0
    boot || status=$?
done
[ "$status" = 0 ] || cat "$trial/console" >&2
find "$group" -depth -type d -exec rmdir {} +
