# Runs suites, and reports what passed, failed or was skipped.

# A CI log may show only its last 200 lines. Two failures and the summary fit into those.
REPEATED_LINES=70

# is_among WORD WORD...
is_among() {
    local word
    for word in "${@:2}"; do
        [ "$word" != "$1" ] || return 0
    done
    return 1
}

# record NAME OUTCOME SECONDS
record() {
    printf '%-20s %-7s %3d min %02d s\n' "$1" "$2" $(($3 / 60)) $(($3 % 60)) >>"$scratch/summary"
}

# can_run WHAT NEEDS: whether all needs of a list are met. If not, WHAT is listed as skipped.
can_run() {
    local unmet
    unmet=$(first_unmet "$2") || return 0
    printf '%s\t%s\n' "$unmet" "$1" >>"$scratch/skipped"
    return 1
}

# suite NAME NEEDS COMMAND...: the run goes on after a failure, so that it shows all that is wrong.
suite() {
    local name=$1 start=$SECONDS outcome=skipped
    if can_run "the suite $name" "$2"; then
        echo "=== $name"
        outcome=passed
        "${@:3}" || outcome=FAILED
    fi
    record "$name" "$outcome" $((SECONDS - start))
}

has_passed() {
    grep -q "^$1  *passed" "$scratch/summary"
}

# From here on, the calling subshell gets only the CPU time that others leave.
lower_priority() {
    chrt --idle --pid 0 "$BASHPID" || renice -n 19 -p "$BASHPID"
}

declare -A jobs_beside=()

# Starts a function in the background, and keeps its output until `finish_beside`.
start_beside() {
    "$1" >"$scratch/$1.log" 2>&1 &
    jobs_beside[$1]=$!
}

finish_beside() {
    wait "${jobs_beside[$1]}" || record "$1" FAILED 0
    cat "$scratch/$1.log"
}

# Runs a function, and shows its output from a file: a server that is left over would keep a pipe open.
# Both run in the background, because a shell handles no signal while a command runs in its foreground.
keep_output() {
    : >"$scratch/output"
    "$1" </dev/null >>"$scratch/output" 2>&1 &
    local job=$!
    tail -n +1 -f --pid "$job" "$scratch/output" &
    wait $!
    wait "$job" || record tests/run FAILED 0
}

repeat_failures() {
    local name outcome
    while read -r name outcome _; do
        [ "$outcome" = FAILED ] || continue
        echo "=== the end of $name, which failed"
        awk -v title="=== $name" '/^=== [a-z-]+$/ { is_in = ($0 == title); next } is_in' "$scratch/output" |
            tail -n "$REPEATED_LINES"
    done <"$scratch/summary"
}

print_skipped() {
    local unmet what previous=
    echo "=== skipped"
    while IFS=$'\t' read -r unmet what; do
        [ "$unmet" = "$previous" ] || echo "For lack of $unmet:"
        echo "  $what"
        previous=$unmet
    done < <(LC_ALL=C sort -u "$scratch/skipped")
}

# Takes whether a skip is allowed. Its status is that of the run.
report() {
    record total "" $SECONDS
    echo "=== summary"
    cat "$scratch/summary"
    if [ -s "$scratch/skipped" ]; then
        print_skipped
        if [ "$1" = false ]; then
            echo "FAILED, because --no-skips was given."
            return 1
        fi
        if ! grep -Ev '^(set-up|build|policies) ' "$scratch/summary" | grep ' passed ' >/dev/null; then
            echo "FAILED, because no suite has passed."
            return 1
        fi
    fi
    ! grep -q FAILED "$scratch/summary"
}
