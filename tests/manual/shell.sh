# The reader's shell, and the functions with which scenes cause faults.
: "${MACHINE:?}"
PS1='-- exit status $?\n'
PS2=
unset PROMPT_COMMAND HISTFILE
set +o histexpand
stty cols 140 rows 50

DATA=$HOME/.local/share/wattle
FILES=$REPOSITORY/tests/manual
GUESTS=$REPOSITORY/target/guests
LAST_OUTPUT=$SCENE/last-output

# A page must not change the real machine, so `sudo PROGRAM` runs only the stand-in `sudo_PROGRAM`. The system service's
# data folder stands for this machine's.
sudo() {
    set -- "${@/#\/var\/lib\/wattle/$DATA}"
    "sudo_$1" "${@:2}"
}
sudo_apt() { :; }
sudo_df() { df "$@"; }
sudo_mv() { mv "$@"; }
sudo_wattle() { wattle "$@"; }

# await PATTERN COMMAND...: repeats the command until a line of its output matches.
# The limit allows for a node's compiler, which has a low priority, and is below that of a whole command.
await() {
    local deadline=$((SECONDS + 280)) output
    until output=$("${@:2}" 2>&1); grep -Eq -- "$1" <<<"$output"; do
        if ((SECONDS > deadline)); then
            echo "$output"
            return 1
        fi
        sleep 0.5
    done
}

# Kills this machine's node. /proc lists only the processes that this terminal has started.
crash() {
    local process
    for process in /proc/[0-9]*; do
        [ "$process/exe" -ef "$SCENE/bin/wattle" ] || continue
        kill -KILL "${process#/proc/}"
        while [ -e "$process" ]; do sleep 0.05; done
    done
    true
}

# unplug [ADDRESS]: drops all packets from and to other machines, except for the one with that address.
unplug() {
    nft "add table inet line
         add chain inet line in { type filter hook input priority 0; }
         add chain inet line out { type filter hook output priority 0; }
         ${1:+add rule inet line in ip saddr $1 accept}
         ${1:+add rule inet line out ip daddr $1 accept}
         add rule inet line in iifname eth0 drop
         add rule inet line out oifname eth0 drop"
}

plug() { nft delete table inet line; }

# set_clock SECONDS: sets this machine's clock ahead of the real time. The file is mapped, so it must not be truncated.
set_clock() { perl -e 'print pack "q", shift' -- "$1" 1<>"$WATTLE_TEST_CLOCK"; }
