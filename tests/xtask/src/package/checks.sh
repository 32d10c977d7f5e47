#!/bin/sh
# Checks the archive and the image: checks.sh TARBALL IMAGE. Runs as root, in an empty folder and in namespaces of its own.
set -eu
tarball=$1 image=$2

fail() {
    echo "package check failed: $*" >&2
    exit 1
}

# install.sh changes /etc and /var/lib, and talks to a systemd that it finds in /run.
mkdir scratch
mount -t tmpfs -o mode=0755 checks scratch
cd scratch
cp -a /etc etc
mount --bind etc /etc
for folder in /var/lib /var/log /run; do mount -t tmpfs -o mode=0755 checks "$folder"; done

mkdir archive
(umask 027 && tar -xzf "$tarball" --no-same-permissions --strip-components=1 -C archive && PREFIX=/run/prefix archive/install.sh)
setpriv --reuid wattle --regid wattle --clear-groups /run/prefix/bin/wattle --version ||
    fail "the service's user can't run a program that was installed under umask 027"
grep -q "^ExecStart=/run/prefix/bin/wattle node keep-address" /etc/systemd/system/wattle-address.service ||
    fail "the unit for the floating address is not installed"
manual=/run/prefix/share/doc/wattle/manual
grep -q take-over $manual/recover/no-quorum.html || fail "the manual is not installed"
grep -q take-over $manual/searchindex*.js || fail "the manual has no search"
grep -q pkg:cargo/wasmtime@ /run/prefix/share/doc/wattle/sbom.cdx.json || fail "the SBOM is not installed"
man=/run/prefix/share/man/man1
cp $man/wattle-up.1.gz $man/wattle-old.1.gz
touch $manual/old.html $man/wattle-exporter.1.gz
PREFIX=/run/prefix archive/install.sh >/dev/null
[ -z "$(find /run/prefix -name old.html -o -name wattle-old.1.gz)" ] || fail "an upgrade leaves old pages behind"
[ -e $man/wattle-exporter.1.gz ] || fail "an upgrade deletes the page of another program"

cat >archive/bin/wattle <<'LOADER'
#!/bin/sh
for version in 2.34 2.9; do echo "wattle: /lib/libc.so.6: version \`GLIBC_$version' not found (required by wattle)" >&2; done
exit 1
LOADER
! archive/install.sh 2>refused || fail "a program that can't run is installed"
grep -q 'needs glibc 2.34,' refused || fail "an old glibc is reported as: $(cat refused)"

# Find the layer as Docker's classic image store does.
mkdir image root
tar -xf "$image" -C image
tar -xzf "image/$(sed 's/.*"Layers":\["\([^"]*\)".*/\1/' image/manifest.json)" -C root
[ -s "image/$(sed 's/.*"Config":"\([^"]*\)".*/\1/' image/manifest.json)" ] || fail "manifest.json names no configuration"
[ -s root/usr/share/doc/wattle/sbom.cdx.json ] || fail "the image has no SBOM"
mkdir root/proc root/dev
mount -t proc checks root/proc
mount --rbind /dev root/dev
ip link set lo up
contained() { env -i WATTLE_DATA=/var/lib/wattle "$(command -v chroot)" --userspec=999:999 root "$@"; }
contained /bin/sh -c 'ulimit -c 0' || fail "the image has no shell for process providers"
contained /usr/bin/wattle mesh init --out /tmp/mesh.key >/dev/null
contained /usr/bin/wattle up --mesh-key /tmp/mesh.key --no-mdns 2>log &
node=$!
until curl --silent --noproxy '*' --output /dev/null http://127.0.0.1:8080/; do
    kill -0 "$node" || fail "the image's node does not start: $(cat log)"
    sleep 0.1
done
echo "the archive installs, and the image serves HTTP"
