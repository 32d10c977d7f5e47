#!/bin/sh
# Tests the Debian package in a disposable container.
set -eu
cd /trial
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive

ended() {
    [ "$?" = 0 ] || journalctl --unit=wattle --unit=wattle-address --output=cat --no-pager
    systemctl poweroff
}
trap ended EXIT

fail() {
    echo "package test failed: $*"
    exit 1
}

as() {
    user=$1
    shift
    (cd "/home/$user" && HOME=/home/$user setpriv --reuid "$user" --regid "$user" --init-groups "$@")
}

# Waits for up to a minute until a command succeeds.
within_a_minute() {
    for _ in $(seq 120); do
        ! "$@" || return 0
        sleep 0.5
    done
    return 1
}

serves_its_url() {
    curl --silent --fail --max-time 2 --cacert root.crt --output /dev/null https://10.77.0.100/
}

has_no_floating_address() {
    ! ip address | grep -q 10.77.0.100
}

ip link add lan up type veth peer name switch
ip link set switch up
ip address add 10.77.0.1/24 dev lan

if [ ! -e restarted ]; then
    # Install as users do, on a machine without a network.
    unshare --net apt-get install --quiet --yes --no-install-recommends ./wattle.deb
    useradd --create-home --groups wattle ann
    useradd --create-home bob

    # Start the service as ann would with sudo. She can then use it without sudo.
    env SUDO_USER=ann SUDO_UID="$(id -u ann)" SUDO_GID="$(id -g ann)" wattle up -d || fail "the node does not start"
    as ann wattle nodes >nodes 2>&1 || fail "a member of the group can't use the node: $(cat nodes)"
    grep -q "this node" nodes || fail "a member of the group sees: $(cat nodes)"
    ! as bob wattle nodes 2>refused || fail "a user outside the group can use the node"
    grep -q "adduser" refused || fail "a user outside the group sees: $(cat refused)"

    install --owner ann --group ann --mode 0644 counter.wasm app.toml /home/ann
    as ann wattle sign counter.wasm --key .config/wattle/publisher.key
    as ann wattle mesh https
    as ann wattle mesh https root >root.crt
    as ann wattle apply app.toml || fail "no app runs"
    within_a_minute serves_its_url || fail "the site's URL does not work: $(as ann wattle site gateways)"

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
    ! systemctl is-failed --quiet wattle || fail "the node does not start after a reboot"
    sleep 0.1
done

within_a_minute serves_its_url || fail "the site's URL does not work after a reboot"

started=$(systemctl show --property=ActiveEnterTimestampMonotonic wattle)
dpkg --install wattle.deb
[ "$(systemctl show --property=ActiveEnterTimestampMonotonic wattle)" != "$started" ] || fail "an upgrade does not restart the node"
within_a_minute serves_its_url || fail "the site's URL does not work after an upgrade"
dpkg --remove wattle
within_a_minute has_no_floating_address || fail "the machine keeps the address after the package was removed"
! systemctl is-active --quiet wattle || fail "the node still runs after the package was removed"
[ ! -e /usr/bin/wattle ] || fail "the binary still exists after the package was removed"
[ -s /var/lib/wattle/node.key ] || fail "removing the package deleted the data"
dpkg --install wattle.deb
systemctl is-enabled --quiet wattle || fail "the service is not enabled after a reinstallation"
until as ann wattle apps 2>/dev/null | grep -q "1/1"; do
    ! systemctl is-failed --quiet wattle || fail "the node does not start after a reinstallation"
    sleep 0.1
done
dpkg --purge wattle
[ ! -e /var/lib/wattle ] || fail "the data still exists after a purge"
echo "installed, used, restarted, upgraded, removed, reinstalled and purged"
touch passed
