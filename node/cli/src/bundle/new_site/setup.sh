#!/bin/sh
# Sets up this machine as a node of an offline site, without a network:  sh setup [--code CODE] [-- FLAGS OF wattle up]
# It installs the program in PREFIX (/usr/local for root, ~/.local otherwise), and runs `wattle bundle setup`.
set -eu
umask 022

fail() {
    echo "wattle: $*" >&2
    exit 1
}

say() {
    [ "$is_json" ] || echo "$*"
}

can_set_up() {
    "$1" bundle setup --help >/dev/null 2>&1
}

here=$(cd "$(dirname "$0")" && pwd)
is_service='' is_json=''
if [ "$(id -u)" = 0 ]; then
    prefix=${PREFIX:-/usr/local}
    [ ! -d /run/systemd/system ] || is_service=yes
else
    prefix=${PREFIX:-$HOME/.local}
fi
for flag; do
    case $flag in
    --data | --data=*) is_service='' ;;
    --json) is_json=yes ;;
    esac
done

# An installed program stays: it may be newer than that of the stick.
program=$prefix/bin/wattle
if [ -z "${PREFIX-}" ] && [ ! -e "$program" ] && can_set_up /usr/bin/wattle; then
    program=/usr/bin/wattle
elif ! can_set_up "$program"; then
    processor=$(uname -m)
    case $processor in arm64) processor=aarch64 ;; armv*) processor=arm ;; i?86) processor=x86 ;; esac
    source=$here/programs/$processor
    [ -f "$source.sha256" ] || source=$here/programs/any
    if [ ! -f "$source.sha256" ]; then
        others=$(cd "$here/programs" 2>/dev/null && ls | sed -n 's/\.sha256$//p' | xargs)
        fail "this machine's processor is $processor, but the stick has the program for: ${others:-none}.
At the office, add the right one: wattle bundle pack STICK --new-site SITE --program FILE"
    fi
    new=$program.new
    trap 'rm -f "$new"' EXIT
    mkdir -p "$prefix/bin" && cp "$source" "$new" || fail "can't copy $source to $prefix/bin"
    digest=$(sha256sum <"$new" | cut -d' ' -f1)
    [ "$digest" = "$(cut -d' ' -f1 "$source.sha256")" ] || fail "$source is damaged: pack the stick again"
    chmod 0755 "$new"
    version=$("$new" --version 2>&1) || fail "this machine can't run the program of the stick: $version
If its glibc is too old, pack a static build with --program. If $prefix is mounted noexec, set PREFIX."
    can_set_up "$new" || fail "the program of the stick ($version) can't set up a site: pack a later one"
    sync "$new" 2>/dev/null || sync
    mv -f "$new" "$program"
    say "$version is installed as $program (sha256:$digest)"
    case ":$PATH:" in
    *":$prefix/bin:"*) ;;
    *) say "that folder is not in your PATH yet: export PATH=\"$prefix/bin:\$PATH\"" ;;
    esac
fi

unit=/etc/systemd/system/wattle.service
if [ "$is_service" ] && [ "$program" != /usr/bin/wattle ] && [ ! -e "$unit" ]; then
    getent group wattle >/dev/null || groupadd --system wattle
    getent passwd wattle >/dev/null || useradd --system --gid wattle --home-dir /var/lib/wattle \
        --no-create-home --shell "$(command -v nologin || echo /bin/false)" wattle
    # Serial ports, for process providers.
    ! getent group dialout >/dev/null || usermod --append --groups dialout wattle
    sed "s|/usr/bin/wattle|$program|" >/etc/systemd/system/wattle-address.service <<'UNIT'
@ADDRESS_UNIT@
UNIT
    sed "s|/usr/bin/wattle|$program|" >"$unit.new" <<'UNIT'
@UNIT@
UNIT
    mv "$unit.new" "$unit"
fi
[ -z "$is_service" ] || systemctl daemon-reload

exec "$program" bundle setup "$(dirname "$here")" "$@"
