# `tests/run smoke`: a first check of a change, with nothing but cargo.

# Each entry is a test target, followed by the starts of the names of its tests that run. A target
# without names runs whole.
SMOKE_TESTS=(
    house
    rules
    gate
    "e2e release:: renew:: waiting::"
    "cluster fairness::who_stands_in_line_keeps_its_place_when_leaders_die"
)

# Without `-p`, and with a test among the targets, cargo picks the features that `cargo test` picks.
# So this build is a part of that one.
build_smoke_tests() {
    local entry targets=()
    for entry in "${SMOKE_TESTS[@]}"; do
        targets+=(--test "${entry%% *}")
    done
    cargo build --profile test --locked --bin leasehold "${targets[@]}"
}

# tests_of TARGET [OPTION...]: prints the names of its tests, in order.
tests_of() {
    cargo test --locked -q --test "$1" -- --list "${@:2}" | sed -n 's/: test$//p' | LC_ALL=C sort
}

# smoke_tests TARGET [START...]
#
# Cargo succeeds if a name matches no test, or only an ignored one. So we select the tests ourselves.
smoke_tests() {
    local all ignored start matches selected=()
    all=$(tests_of "$1") || return
    ignored=$(tests_of "$1" --ignored) || return
    [ $# != 1 ] || set -- "$1" ""
    for start in "${@:2}"; do
        mapfile -t matches < <(
            LC_ALL=C comm -23 <(echo "$all") <(echo "$ignored") |
                awk -v start="$start" 'NF && substr($0, 1, length(start)) == start'
        )
        if [ ${#matches[@]} = 0 ]; then
            echo "No test of $1 that runs by default starts with \"$start\". Correct SMOKE_TESTS in tests/support/runner/smoke.sh." >&2
            return 1
        fi
        selected+=("${matches[@]}")
    done
    cargo test --locked -q --test "$1" -- --exact "${selected[@]}"
}

run_smoke_tests() {
    local entry words
    suite build "" build_smoke_tests
    has_passed build || return 0
    for entry in "${SMOKE_TESTS[@]}"; do
        read -ra words <<<"$entry"
        suite "${words[0]}" "" smoke_tests "${words[@]}"
    done
}

# Its status is that of the run.
smoke() {
    may_use_root=false
    keep_output run_smoke_tests
    repeat_failures
    if report false; then
        echo "The smoke test has passed. To run all that CI runs, call tests/run without arguments."
    else
        echo "The smoke test has FAILED."
        return 1
    fi
}
