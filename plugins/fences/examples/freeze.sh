#!/bin/sh
# Freezes a worker as a suspended machine would: stops `leasehold exec`, its watchdog process and
# its job, and continues them later.
#
#   sleep 5 | freeze.sh PID      PID is that of `leasehold exec`
#
# They stay frozen until standard input ends. The job is continued first, and runs to its end.
# Otherwise `exec` or the watchdog would notice the lost lock and kill the job before it could send
# its stale write.
set -eu
exec=$1
if ! watchdog=$(pgrep -P "$exec") || ! job=$(pgrep -P "$watchdog"); then
    echo "freeze.sh: no job below process $exec: is it \`leasehold exec\`, and still running?" >&2
    exit 1
fi

running() {
    case $(ps -o stat= -p "$job") in '' | Z*) return 1 ;; esac
}

kill -STOP "$exec" "$watchdog" "-$job"
cat >/dev/null
kill -CONT "-$job"
while running; do sleep 0.1; done
kill -CONT "$watchdog" "$exec"
