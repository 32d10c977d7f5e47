#!/bin/sh
# What is tried with the Debian package, in a machine of its own that is thrown away.
set -eu
cd /trial
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive

ended() {
    [ "$?" = 0 ] || journalctl --unit=wattle --output=cat --no-pager
    systemctl poweroff
}
trap ended EXIT

fail() {
    echo "the package does not do what it is for: $*"
    exit 1
}

as() {
    user=$1
    shift
    (cd "/home/$user" && HOME=/home/$user setpriv --reuid "$user" --regid "$user" --init-groups "$@")
}

if [ ! -e restarted ]; then
    # As people install it, on a machine without a network.
    unshare --net apt-get install --quiet --yes ./wattle.deb
    useradd --create-home --groups wattle ann
    useradd --create-home bob

    # As ann does it with sudo. The service is hers from then on, and she uses it without.
    env SUDO_USER=ann SUDO_UID="$(id -u ann)" SUDO_GID="$(id -g ann)" wattle up -d || fail "the node does not start"
    as ann wattle nodes >nodes 2>&1 || fail "a member of the group can't use the node: $(cat nodes)"
    grep -q "this node" nodes || fail "a member of the group sees: $(cat nodes)"
    ! as bob wattle nodes 2>refused || fail "everybody may use the node"
    grep -q "adduser" refused || fail "somebody else is told: $(cat refused)"

    install --owner ann --group ann --mode 0644 counter.wasm app.toml /home/ann
    as ann wattle sign counter.wasm --key .config/wattle/publisher.key
    as ann wattle apply app.toml || fail "no app runs"

    # Process providers inherit the node's view of devices.
    node=$(systemctl show --property=MainPID --value wattle)
    grep -qw "$(getent group dialout | cut -d: -f3)" "/proc/$node/status" || fail "the node is not in the group dialout"
    mknod /dev/ttyUSB9 c 188 9 2>/dev/null || touch /dev/ttyUSB9
    [ -e "/proc/$node/root/dev/ttyUSB9" ] || fail "the node does not see a serial port"
    [ "$(systemctl show --property=DeviceAllow --value wattle)" = "" ] || fail "the unit limits devices"

    touch restarted
    trap - EXIT
    systemctl reboot
    exit 0
fi

until as ann wattle apps 2>/dev/null | grep -q "1/1"; do
    ! systemctl is-failed --quiet wattle || fail "the node does not come back with the machine"
    sleep 0.1
done

started=$(systemctl show --property=ActiveEnterTimestampMonotonic wattle)
dpkg --install wattle.deb
[ "$(systemctl show --property=ActiveEnterTimestampMonotonic wattle)" != "$started" ] || fail "an upgrade does not restart the node"
dpkg --remove wattle
! systemctl is-active --quiet wattle || fail "the node goes on without its package"
[ ! -e /usr/bin/wattle ] || fail "it is still there after it was removed"
[ -s /var/lib/wattle/node.key ] || fail "the data is gone with the package"
dpkg --install wattle.deb
systemctl is-enabled --quiet wattle || fail "the service is not enabled after a reinstallation"
until as ann wattle apps 2>/dev/null | grep -q "1/1"; do
    ! systemctl is-failed --quiet wattle || fail "the node does not come back with the package"
    sleep 0.1
done
dpkg --purge wattle
[ ! -e /var/lib/wattle ] || fail "the data is there after a purge"
echo "installed, used, restarted, upgraded, removed, reinstalled and purged"
touch passed
