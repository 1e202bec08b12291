# The CI tier.

QUICK_PARTS=(tests clients browser monitoring openapi packaging lints)

CLIENT_NEEDS="Python tools, Node.js, Go, Java, openssl, uWSGI"
BROWSER_NEEDS="Node.js, npm packages, Chromium, nginx, curl"
MONITORING_NEEDS="Node.js, npm packages, Prometheus"
PACKAGING_NEEDS="Python, packaging tools, strace, pgrep"

# Takes options of the conformance runner.
conformance() {
    if ! can_run "the clients' scenarios of DNS and a suspend" "user namespaces, iproute2, mount"; then
        set -- --no-namespaces "$@"
    fi
    tests/suites/clients/run conformance "$@"
}

client_suites() {
    suite client-builds "$CLIENT_NEEDS" tests/suites/clients/run build
    suite client-units "$CLIENT_NEEDS" tests/suites/clients/run units
    suite conformance "$CLIENT_NEEDS" conformance
    suite client-packages "$CLIENT_NEEDS, PostgreSQL, jq, sqlite3, CAP_SYS_ADMIN, user namespaces" tests/suites/clients/run packages
}

browser_suite() {
    CHROMIUM=$(find_chromium) suite browser "$BROWSER_NEEDS, example policies" npm --prefix tests run -s browser
}

python_lints() {
    "$python_tools/bin/ruff" check -q &&
        "$python_tools/bin/ruff" format --check -q &&
        "$python_tools/bin/mypy" --strict --cache-dir target/mypy server/packaging tests/support/runner/conda_install.py \
            plugins/clients/conformance plugins/clients/python/{leasehold_client,examples,*.py} \
            tests/data/clients-0.3.0/main.py tests/benchmarks/semaphores tests/suites/systemd &&
        "$python_tools/bin/mypy" --strict --cache-dir target/mypy tests/suites/kubernetes tests/suites/packaging/rig.py \
            tests/suites/clients/test_tutorial.py &&
        # Only the full tier installs the drivers of the stores.
        "$python_tools/bin/mypy" --strict --cache-dir target/mypy --ignore-missing-imports tests/suites/stores
}

shell_lints() {
    "$python_tools/bin/shellcheck" --external-sources --check-sourced \
        .ci/run tests/run tests/*/*/run tests/support/runner/{apt-install,as-root,isolated,launch} tests/suites/fencing/*/versions \
        plugins/build plugins/examples/*/build plugins/fences/examples/*.sh \
        tests/suites/portable/{rustc-wrapper,zig-cc} server/packaging/build server/packaging/debian/p*
}

lints() {
    suite format "Rust linters" cargo fmt --all --check
    suite shellcheck "Python tools" shell_lints
    suite python-lints "Python tools" python_lints
    suite runner Python python3 -B -m unittest discover -s tests/support/runner
    suite bite-list Python tests/suites/bite/run.py --check
    suite js-lints "npm packages" npm --prefix tests run -s lint
    suite clippy "Rust linters" cargo clippy --all-targets --locked -q -- -D warnings
    # Without advisories: a new one must not turn an unchanged commit red.
    suite deny "Python tools" "$python_tools/bin/cargo-deny" --all-features check bans licenses sources
    suite policy-lints "Rust linters, Rust for Wasm, Node.js" plugins/build --lint
}

# These have TTLs and elections to keep, and leave the CPUs idle while they wait.
suites_with_deadlines() {
    if runs tests; then
        suite tests "" rust_tests "all()"
    fi
    if runs clients; then
        client_suites
    fi
    if runs browser; then
        browser_suite
    fi
    if runs monitoring; then
        suite alert-rules "$MONITORING_NEEDS" npm --prefix tests run -s alert-rules
        suite alert-drills "$MONITORING_NEEDS, example policies, CAP_SYS_ADMIN" \
            tests/support/runner/isolated npm --prefix tests run -s alert-drills
    fi
    if runs openapi; then
        suite openapi Python tests/suites/openapi/run --binary "$PWD/target/debug/leasehold"
    fi
    if runs packaging; then
        suite packaging "$PACKAGING_NEEDS, CAP_SYS_ADMIN" tests/suites/packaging/run
    fi
}

suites_without_deadlines() {
    lower_priority
    if runs tests; then
        suite doc-tests "" cargo test --doc --locked -q
    fi
    if runs lints; then
        lints
    fi
}
