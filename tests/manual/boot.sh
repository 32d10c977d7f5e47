#!/usr/bin/env bash
# The first process of a terminal, in namespaces of its own. It sets up the machine, and runs the reader's shell.
set -eu
[ $$ = 1 ]

hostname "$MACHINE"
mount --bind "$SCENE/media" /media
# Hide the real machine's systemd and its installation of Wattle.
for folder in /run /etc/wattle /var/lib/wattle; do
    [ ! -d $folder ] || mount -t tmpfs none $folder
done

unset WATTLE_DATA WATTLE_LOG WATTLE_NODE WATTLE_TOKEN WATTLE_OPERATOR_KEY XDG_CONFIG_HOME XDG_DATA_HOME SUDO_USER SUDO_UID
unset http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
# An HTTP error fails the command.
echo fail >~/.curlrc
export PATH=$SCENE/bin:$PATH XDG_RUNTIME_DIR=$HOME/run CARGO_NET_OFFLINE=true SHELL=/bin/bash TERM=dumb NO_COLOR=1

# Not `exec`: this shell reaps the nodes that run in the background.
script --quiet --echo never --command 'bash --noediting --rcfile "$REPOSITORY/tests/manual/shell.sh" -i' /dev/null
exit
