# The temporary directory of a run, and the clean-up that leaves nothing behind.

# Time for test runners to stop their servers, in tenths of a second.
STOP_TIMEOUT=30
may_use_root=true

make_scratch() {
    scratch=$(mktemp -d)
    trap clean_up EXIT
    trap 'exit 129' HUP
    trap 'exit 130' INT
    trap 'exit 143' TERM
    mkdir "$scratch/lacks" "$scratch/tmp"
    touch "$scratch"/{summary,skipped,dpkg}
    # Some tests start servers as other users.
    chmod 755 "$scratch"
    chmod 1777 "$scratch/tmp"
    export TMPDIR=$scratch/tmp
}

# Prints the ids of all processes below this shell. A bare machine has no `ps`.
descendants() {
    local -A children=()
    local file stat parent pid queue=($$) next=0
    for file in /proc/[0-9]*/stat; do
        read -r stat <"$file" || continue
        # The name in parentheses may hold anything.
        read -r _ parent _ <<<"${stat##*) }"
        children[$parent]+=" ${stat%% *}"
    done 2>/dev/null
    while [ $next -lt ${#queue[@]} ]; do
        for pid in ${children[${queue[next]}]-}; do
            [ "$pid" = "$BASHPID" ] || echo "$pid"
            queue+=("$pid")
        done
        next=$((next + 1))
    done
}

# Also finds a server whose parent has died: it still has the temporary directory of this run.
processes_of_the_run() {
    descendants
    grep -lszxF "TMPDIR=$scratch/tmp" /proc/[0-9]*/environ | cut -d/ -f3
}

# What has run through sudo may have left processes and files of root.
with_root_if_needed() {
    "$@" 2>/dev/null || { "$may_use_root" && tests/support/runner/as-root "$@" 2>/dev/null; }
}

# signal NAME PID...
signal() {
    with_root_if_needed sh -c 'kill -s "$@"' kill "$@"
}

still_running() {
    local pid
    for pid in "$@"; do
        [ ! -e "/proc/$pid" ] || echo "$pid"
    done
}

stop_processes() {
    local pids tick
    mapfile -t pids < <(processes_of_the_run)
    [ ${#pids[@]} = 0 ] || signal TERM "${pids[@]}"
    for ((tick = 0; tick < STOP_TIMEOUT; tick++)); do
        mapfile -t pids < <(still_running "${pids[@]}")
        [ ${#pids[@]} != 0 ] || return 0
        sleep 0.1
    done
    signal KILL "${pids[@]}"
}

clean_up() {
    set +e
    trap '' INT TERM HUP PIPE
    exec 9<"$scratch/dpkg"
    if ! flock --nonblock 9; then
        echo "Waiting for dpkg to finish, so that no package stays half installed." >&2
        flock 9
    fi
    stop_processes 2>/dev/null
    if [ -d target/tmp ]; then
        with_root_if_needed chown -R --reference=target target/tmp
    fi
    with_root_if_needed rm -rf --one-file-system "$scratch"
}
