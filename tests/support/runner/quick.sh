# The CI tier.

QUICK_PARTS=(tests clients browser monitoring openapi packaging lints)

CLIENT_NEEDS="Python tools, Node.js, Go, staticcheck, Java, JDBC, openssl"
BROWSER_NEEDS="Node.js, npm packages, Chromium, nginx, curl"
MONITORING_NEEDS="Node.js, npm packages, Prometheus"
PACKAGING_NEEDS="Python, packaging tools, strace, pgrep, Helm"

# Takes options of the conformance runner.
conformance() {
    if ! can_run "the clients' scenarios of DNS and a suspend" "user namespaces, iproute2, mount"; then
        set -- --no-namespaces "$@"
    fi
    tests/suites/clients/run conformance "$@"
}

# Takes the start of the suites' names, and the option for the form of the scenarios.
client_suites() {
    suite "$1spring" "$CLIENT_NEEDS" tests/suites/clients/run spring
    suite "$1conformance" "$CLIENT_NEEDS" conformance "$2"
    suite "$1client-packages" "$CLIENT_NEEDS, PostgreSQL, jq, sqlite3, CAP_SYS_ADMIN, user namespaces" \
        tests/suites/clients/run packages
    suite "$1transactions" "$CLIENT_NEEDS, PostgreSQL" tests/suites/clients/run transactions
}

# Takes a script of tests/package.json.
browser_suite() {
    CHROMIUM=$(find_chromium) suite "$1" "$BROWSER_NEEDS, example policies" npm --prefix tests run -s "$1"
}

# Takes a script of tests/package.json.
alert_drills() {
    suite "$1" "$MONITORING_NEEDS, example policies, CAP_SYS_ADMIN" \
        tests/support/runner/isolated npm --prefix tests run -s "$1"
}

mypy() {
    "$python_tools/bin/mypy" --strict --cache-dir target/mypy "$@"
}

# mypy checks only the code that we ship, because a wrong type in a test shows when the test runs.
# `type_checks.py` is the exception: it tests the client's annotations, and only mypy can run it.
python_lints() {
    "$python_tools/bin/ruff" check -q || return
    "$python_tools/bin/ruff" format --check -q || return
    mypy server/packaging plugins/clients/python/{leasehold_client,examples,type_checks.py} || return
    # The policy imports the bindings that its build generates. Its tests have a stand-in for them.
    MYPYPATH=plugins/examples/python/tests mypy plugins/examples/python/*.py
}

# go_lints MODULE PACKAGE...
go_lints() (
    cd "$1" || exit
    export GOTOOLCHAIN=local CGO_ENABLED=0
    # It would name another Go than ours.
    unset GOROOT
    ! gofmt -l . | grep . && go vet "${@:2}" && staticcheck "${@:2}"
)

# This tier does not download the rivals' libraries. So their programs get no check of their types.
check_peers_benchmark() {
    local folder=tests/benchmarks/peers imports=plugins/clients/conformance:tests/benchmarks/semaphores
    go_lints $folder/go ./ours ./worker || return
    javac -J-XX:TieredStopAtLevel=1 -Xlint:all -Werror -implicit:none -sourcepath plugins/clients/java/src/main/java \
        -d "$scratch/peers" $folder/java/{Ours,Workers}.java || return
    tests/node_modules/.bin/eslint --config tests/eslint.config.js $folder/node || return
    tests/node_modules/.bin/tsc -p $folder/node || return
    MYPYPATH=$imports:plugins/clients/python mypy $folder/*.py $folder/python/{ours,workers}.py || return
    PYTHONPATH=$imports python3 -B -m unittest discover -s $folder
}

shell_lints() {
    "$python_tools/bin/shellcheck" --external-sources --check-sourced \
        .ci/run tests/run tests/*/*/run tests/support/runner/{apt-install,as-root,isolated,launch} \
        tests/suites/clients/*/run tests/suites/fencing/*/versions tests/suites/*/rustc-wrapper tests/suites/portable/zig-cc \
        plugins/build plugins/examples/*/build plugins/fences/examples/*.sh \
        server/packaging/build server/packaging/debian/p*
}

workflow_lints() {
    actionlint -shellcheck "$python_tools/bin/shellcheck" .github/workflows/*
}

# These need no node, so they run during its build.
suites_without_a_node() {
    if runs clients || runs long-clients || runs shedlock; then
        suite client-builds "$CLIENT_NEEDS" tests/suites/clients/run build
    fi
    if runs clients; then
        suite client-units "$CLIENT_NEEDS" tests/suites/clients/run units
        suite brownout-lints "Go, staticcheck" go_lints tests/suites/brownout/go ./...
    fi
    if runs monitoring; then
        suite alert-rules "$MONITORING_NEEDS" npm --prefix tests run -s alert-rules
    fi
    # Not with the other lints: at their priority, Maven's downloads could time out.
    if runs lints; then
        suite benchmark-java "Python, Java" tests/benchmarks/semaphores/run --check
    fi
}

# These have TTLs and elections to keep, so they run one at a time, and only idle work beside them.
suites_with_deadlines() {
    if runs tests; then
        suite tests "" quick_rust_tests
    fi
    if runs clients; then
        client_suites "" --short
        suite brownout "Python tools, Go, PostgreSQL" tests/suites/brownout/run.py short \
            --binary "$LEASEHOLD_BIN" --rate 60 --pool 4 --write 0.0025 --target 0.5
    fi
    if runs browser; then
        browser_suite browser
    fi
    if runs monitoring; then
        alert_drills alert-drills
    fi
    if runs openapi; then
        suite openapi Python tests/suites/openapi/run --binary "$LEASEHOLD_BIN"
    fi
    if runs packaging; then
        suite packaging "$PACKAGING_NEEDS, CAP_SYS_ADMIN" tests/suites/packaging/run
    fi
}

# These do not wait for cargo's lock, so they can use the core that the end of the build leaves.
# Those that download come last, when they get more of the CPUs.
lints_of_sources() {
    runs lints || return 0
    lower_priority
    suite format "Rust linters" cargo fmt --all --check
    suite shellcheck "Python tools" shell_lints
    suite workflows "Python tools, actionlint" workflow_lints
    suite python-lints "Python tools" python_lints
    suite js-lints "npm packages" npm --prefix tests run -s lint
    suite benchmark-peers "Python tools, npm packages, Go, staticcheck, Java" check_peers_benchmark
    suite runner Python python3 -B -m unittest discover -s tests/support/runner
    suite bite-list Python tests/suites/bite/run.py --check
    suite policy-lints "Rust linters, Rust for Wasm, Node.js, Python" plugins/build --lint
    # Without advisories: a new one must not turn an unchanged commit red.
    suite deny "Python tools" "$python_tools/bin/cargo-deny" --all-features check bans licenses sources
}

check_rust() {
    local features=
    if can_run "the lints of the load generator's etcd client" protoc; then
        features=leasehold-load/etcd
    fi
    suite clippy "Rust linters" cargo clippy --workspace --all-targets --features "$features" --locked -q -- -D warnings
}

# These hold cargo's lock, so they start when nothing else needs it.
checks_by_cargo() {
    lower_priority
    if runs tests; then
        suite doc-tests "" cargo test --doc --locked -q
    fi
    if runs lints; then
        check_rust
    fi
}
