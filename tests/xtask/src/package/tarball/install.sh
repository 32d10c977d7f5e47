#!/bin/sh
# Installs Wattle from this folder, without a network: system-wide as root, otherwise for the current user.
#   ./install.sh             installs, or upgrades
#   ./install.sh --remove    uninstalls, and keeps the nodes' data
# PREFIX sets the destination. It defaults to /usr/local for root, and to ~/.local otherwise.
set -eu
# The service runs as a user of its own, and must be able to read what is installed.
umask 022

case "${1-}" in
'') remove='' ;;
--remove) remove=yes ;;
*)
    sed -n '2,5s/^# \{0,1\}//p' "$0"
    [ "$1" = --help ] && exit 0
    exit 2
    ;;
esac

here=$(cd "$(dirname "$0")" && pwd)
[ -x "$here/bin/wattle" ] || {
    echo "install.sh: unpack all of the archive; $here/bin/wattle is missing" >&2
    exit 1
}
is_root='' has_systemd=''
[ "$(id -u)" != 0 ] || is_root=yes
[ ! -d /run/systemd/system ] || has_systemd=yes
if [ "$is_root" ]; then
    prefix=${PREFIX:-/usr/local}
else
    prefix=${PREFIX:-$HOME/.local}
fi
unit=/etc/systemd/system/wattle.service
address_unit=/etc/systemd/system/wattle-address.service

# Removes the pages that another version has installed under other names. A man page is ours if its synopsis is.
remove_old_pages() {
    (
        cd "$prefix" || exit
        find share/doc/wattle/manual -type f || true
        for page in share/man/man1/wattle-*.1.gz; do
            ! gzip -dc "$page" | grep -q '^\\fBwattle [a-z]' || echo "$page"
        done
    ) 2>/dev/null | while read -r file; do
        [ -e "$here/$file" ] || rm -f "$prefix/$file"
    done
}

if [ "$remove" ]; then
    if [ "$is_root" ] && [ -e "$unit" ]; then
        [ -z "$has_systemd" ] || systemctl disable --now wattle.service
        [ -z "$has_systemd" ] || [ ! -e "$address_unit" ] || systemctl stop wattle-address.service
        rm -f "$unit" "$address_unit"
        [ -z "$has_systemd" ] || systemctl daemon-reload
    fi
    (cd "$here" && find bin share -type f) | while read -r file; do rm -f "$prefix/$file"; done
    remove_old_pages
    echo "Wattle is removed from $prefix; the data of its nodes was kept"
    exit 0
fi

if ! error=$("$here/bin/wattle" --version 2>&1); then
    glibc=$(echo "$error" | sed -n 's/.*GLIBC_\([0-9.]*\). not found.*/\1/p' | sort -t. -k1,1n -k2,2n | tail -n 1)
    if [ "$glibc" ]; then
        echo "install.sh: bin/wattle needs glibc $glibc, and this machine has an older one: use an archive built for musl" >&2
    else
        echo "install.sh: this machine ($(uname -m)) can't run bin/wattle: $error" >&2
        echo "install.sh: check that the archive is for this processor, and that this file system allows programs to run" >&2
    fi
    exit 1
fi
(cd "$here" && find bin share -type f) | while read -r file; do
    mkdir -p "$prefix/$(dirname "$file")"
    # Write a new file and rename it: a running binary can't be overwritten.
    cp "$here/$file" "$prefix/$file.new"
    # The archive may have been unpacked under a strict umask.
    case $file in
    bin/*) chmod 0755 "$prefix/$file.new" ;;
    *) chmod 0644 "$prefix/$file.new" ;;
    esac
    mv -f "$prefix/$file.new" "$prefix/$file"
done
remove_old_pages

if [ "$is_root" ] && command -v useradd >/dev/null; then
    getent group wattle >/dev/null || groupadd --system wattle
    getent passwd wattle >/dev/null || useradd --system --gid wattle --home-dir /var/lib/wattle \
        --no-create-home --shell "$(command -v nologin || echo /bin/false)" wattle
    # Serial ports, for process providers.
    ! getent group dialout >/dev/null || usermod --append --groups dialout wattle
    reinstalled=''
    [ -e "$unit" ] || [ ! -e /var/lib/wattle/node.paper ] || reinstalled=yes
    mkdir -p /var/lib/wattle /etc/systemd/system
    chown wattle:wattle /var/lib/wattle
    chmod 0700 /var/lib/wattle
    for file in "$unit" "$address_unit"; do
        sed "s|/usr/bin/wattle|$prefix/bin/wattle|" "$here/lib/systemd/system/${file##*/}" >"$file"
        chmod 0644 "$file"
    done
    if [ "$has_systemd" ]; then
        systemctl daemon-reload
        if [ "$reinstalled" ]; then
            # The machine is still a member of its mesh.
            systemctl enable wattle.service
            systemctl start --no-block wattle.service
        else
            systemctl try-restart wattle-address.service wattle.service
        fi
    fi
fi

echo "$("$prefix/bin/wattle" --version) is installed in $prefix"
case ":$PATH:" in
*":$prefix/bin:"*) ;;
*) echo "that folder is not in your PATH yet: export PATH=\"$prefix/bin:\$PATH\"" ;;
esac
echo "next: wattle new hello, or wattle up -d"
