# The full tier.

# Split a part that takes more than 45 minutes from a cold clone. .github/workflows/full.yml runs these.
SCHEDULED_PARTS=(long-tests long-node long-cluster long-fencing long-kills
    faults-killed faults-frozen faults-leader faults-network faults-other
    upgrade old-copies proof proof-controls chaos swarm
    long-openapi long-browser long-clients shedlock long-monitoring kubernetes systemd memory postgres stores
    feed spreadsheets bite portable rustdoc advisories packages)
# These assert speeds, so they need a quiet machine.
MEASURING_PARTS=(comparisons distance benchmarks versus-release client-speed peers semaphores
    overload endurance brownout steady)
FULL_PARTS=("${SCHEDULED_PARTS[@]}" "${MEASURING_PARTS[@]}")

# Release 0.8.0.
LAST_RELEASE=7bd8ad3a

# Unlike the CI tier, the long forms draw new seeds.
long_tests() {
    local seed=${LEASEHOLD_SEED:-$RANDOM}
    echo "The property tests run with PROPTEST_RNG_SEED=$seed."
    # One test builds a new policy project, as its author would.
    PATH=$tools/rust-wasm/bin:$PATH LEASEHOLD_FULL=1 PROPTEST_RNG_SEED=$seed rust_tests "$@" --profile full
}

long_kills() {
    LEASEHOLD_KILL_ROUNDS=200 LEASEHOLD_LIFETIME_ROUNDS=40 \
        long_tests "(binary(faults) | binary(cluster)) & test(/kill::|lifetime::/)"
}

# Takes a filterset. A fault takes over 6 minutes, so a part has room for three.
long_faults() {
    LEASEHOLD_FAULT_SECONDS=120 LEASEHOLD_FAULT_SEEDS=3 long_tests "binary(cluster) & test(faults::) & ($1)"
}

# The last release is built from the history, apart from the files of this commit.
with_last_release() {
    local source=target/released/$LAST_RELEASE
    if [ -z "${LEASEHOLD_RELEASED_BIN-}" ]; then
        mkdir -p "$source"
        git archive "$LAST_RELEASE" | tar -x -C "$source" || return
        (cd "$source" && BUILD_COMMIT=$LAST_RELEASE cargo build --profile test --locked -q --bin leasehold) || return
    fi
    LEASEHOLD_RELEASED_BIN=${LEASEHOLD_RELEASED_BIN:-$PWD/$source/target/debug/leasehold} "$@"
}

# Takes a filterset, and shows what the tests print while they run.
experiment() {
    long_tests "binary(cluster) & ($1)" --no-capture
}

chaos() {
    local status=0
    LEASEHOLD_FAULT_SECONDS=${LEASEHOLD_FAULT_SECONDS:-600} LEASEHOLD_FAULT_SEEDS=${LEASEHOLD_FAULT_SEEDS:-3} \
        with_last_release experiment "test(chaos::everything_goes_wrong)" || status=1
    LEASEHOLD_FAULT_SEEDS=${LEASEHOLD_FAULT_SEEDS:-2} experiment "test(faults::oracle::)" || status=1
    return "$status"
}

# Many short trials meet more mixes than a few long ones.
swarm() {
    LEASEHOLD_FAULT_SECONDS=${LEASEHOLD_FAULT_SECONDS:-60} LEASEHOLD_FAULT_SEEDS=${LEASEHOLD_FAULT_SEEDS:-12} \
        experiment "test(chaos::each_seed_draws_its_own_mix)"
}

conformance_on_released_node() {
    conformance --binary "$LEASEHOLD_RELEASED_BIN"
}

# No client may be slower than in the last release. The threshold leaves a tenth for noise.
# And a held lock may not cost more because the client holds many others.
# And each client must soon leave a frozen node.
client_speed() {
    local source=target/released/$LAST_RELEASE driver=target/release/examples/driver status=0
    local build_driver=(cargo build --release --locked -q -p leasehold-client --example driver)
    cargo build --profile dist --locked -q -p leasehold || return
    "${build_driver[@]}" || return
    mkdir -p "$source"
    git archive "$LAST_RELEASE" | tar -x -C "$source" || return
    (cd "$source" && "${build_driver[@]}") || return
    python3 -B tests/benchmarks/clients.py --binary target/dist/leasehold --release "$LAST_RELEASE" \
        --rust "$source/$driver" "$driver" --at-least 0.9 || status=1
    python3 -B tests/benchmarks/held_locks.py --binary target/dist/leasehold --rust "$driver" --at-most 1.5 || status=1
    # The last two limits are the clients' time-outs, with a little room.
    python3 -B tests/benchmarks/frozen_node.py --binary target/dist/leasehold --rust "$driver" \
        --at-most cluster=0.65 --at-most call=0.8 --at-most wait=0.8 \
        --at-most follower=1.35 --at-most balancer=5.3 || status=1
    return "$status"
}

# Takes options of the benchmark.
peers() {
    cargo build --profile dist --locked -q -p leasehold &&
        tests/benchmarks/peers/run --binary target/dist/leasehold "$@"
}

semaphores() {
    cargo build --profile dist --locked -q -p leasehold &&
        tests/benchmarks/semaphores/run --binary target/dist/leasehold
}

# Takes the name of a script in tests/suites/memory, and its options.
under_memory_limits() {
    cargo build --profile dist --locked -q -p leasehold &&
        tests/support/runner/as-root env PYTHONPATH=plugins/clients/conformance \
            python3 -B "tests/suites/memory/$1.py" --binary target/dist/leasehold "${@:2}"
}

# The benchmarks need no other test, so this one is built alone.
generate_week() {
    rm -rf target/week && mkdir -p target/week &&
        LEASEHOLD_FULL=1 LEASEHOLD_WEEK_DIR=$PWD/target/week \
            cargo test --locked -q -p leasehold-statistics --lib a_week_fits
}

# One after the other: together, the server would get the features that the clients ask for.
build_for_benchmarks() {
    cargo build --profile dist --locked -q -p leasehold &&
        cargo build --release --locked -q -p leasehold-load --features etcd
}

benchmark() {
    suite "$1" "" target/release/leasehold-load "$@"
}

binary=(--leasehold-bin target/dist/leasehold)

# A threshold is the figure of docs/benchmarks.md less the noise, so that a failure means a regression.
comparisons() {
    benchmark compare "${binary[@]}" --only renewals,floor,cycles,hot,batch,three,memory \
        --require etcd@1=1.3 --require zookeeper@1=0.95 --require redis@1=0.6 --at-most floor=2.9 \
        --require etcd@64=2.8 --require zookeeper@64=1.2 --require redis@64=0.45 \
        --require uncombined@1=0.9 --require uncombined@64=1.4 --require uncombined@256=2 \
        --require etcd@256=2.7 --require zookeeper@256=1.2 --require redis@256=0.4 \
        --require constant@64=0.45 --require hot=2.8 --require hot-zookeeper=1.35 \
        --require three-spread=2.8 --require three-leader=2.5 --require three-zookeeper=1.4 \
        --require batch-etcd=8 --require batch-redis=1.3 --require batch-txn=0.9 \
        --require batch-pipeline=0.25 --require memory=0.55 --require memory-own-leases=1.3 \
        --require renewals=0.28 --require renewals-many=3 --at-most idle-writes=0
}

distance() {
    benchmark compare "${binary[@]}" --only distance,failover \
        --require 2ms@16=1.4 --require 2ms@64=2 --require 30ms@16=0.97 --require 30ms@64=1 \
        --require 80ms@16=0.97 --require 80ms@64=0.97 \
        --require failover-etcd=10 --require failover-zookeeper=4 --require frozen-etcd=0.7
    benchmark failover "${binary[@]}" --at-most 0.16
    benchmark failover "${binary[@]}" --freeze --at-most 0.8
    benchmark failover "${binary[@]}" --freeze --round-trip-ms 80 --raft-profile wan --at-most 4
}

benchmarks() {
    benchmark storm "${binary[@]}"
    benchmark million "${binary[@]}" \
        --ready-within 7 --memory-below 1200 --slower-at-most 1.6 --reads-at-most 2
    suite lists "" python3 -B tests/benchmarks/lists.py --binary target/dist/leasehold --at-most 3
    suite feed-speed Go python3 -B tests/benchmarks/feed.py --binary target/dist/leasehold \
        --records-at-least 50000 --cycles-at-least 0.8 --delay-ms-at-most 5
    benchmark watchers "${binary[@]}" --at-least 0.8
    benchmark policies "${binary[@]}" --rounds 11 --seconds 2 --hostile-at-most 1.5 \
        --require built-in@64=0.83 --require rules@64=0.75 --require uploaded@64=0.78 \
        --require built-in@256=0.8 --require rules@256=0.75 --require uploaded@256=0.78
    benchmark instructions "${binary[@]}" --at-most instructions=108000 --at-most allocations=54
    benchmark instructions "${binary[@]}" --combined --at-most instructions=90000 --at-most allocations=35
    benchmark dashboard "${binary[@]}" --pages-at-most 1.8 --throughput-at-least 0.8
    suite generated-week "" generate_week
    benchmark week "${binary[@]}" --journal target/week/journal-2.redb --at-most 3
    benchmark metrics "${binary[@]}" --scrape-ms-at-most 1.5 --throughput-at-least 0.8
    benchmark access "${binary[@]}" --require secured@1=0.7 --require secured@64=0.7 --require denials=0.9
    benchmark guard --rounds 5 --require passes@1=0.6 --require passes@16=0.5
    suite passes "" python3 -B tests/benchmarks/passes.py --binary target/dist/leasehold --one-at-most 1.5 --two-at-most 2.5
    benchmark proxy "${binary[@]}" --rounds 5 --require proxy@1=0.4
}

# The release's client is measured by today's load generator, so the generator must compile with it.
build_release_for_benchmarks() {
    local source=target/released/$LAST_RELEASE
    mkdir -p "$source"
    git archive "$LAST_RELEASE" | tar -x -C "$source" &&
        cp -R tests/benchmarks/load "$source/tests/benchmarks" &&
        cp -R tests/support/harness "$source/tests/support" &&
        (cd "$source" && BUILD_COMMIT=$LAST_RELEASE cargo build --profile dist -q -p leasehold &&
            cargo build --release -q -p leasehold-load)
}

versus_release() {
    local built=target/released/$LAST_RELEASE/target
    local versus=(target/release/leasehold-load versus --rounds 9 --seconds 2
        --before "$built/dist/leasehold" --after target/dist/leasehold)
    local clients=("${versus[@]}" --only client --before-load "$built/release/leasehold-load")
    suite release-yield "" "${clients[@]}" \
        --require client@1=1.05 --require client@64=1.5 --require client@256=1.5 --require client-policy@64=1.2
    suite release-no-yield "" "${clients[@]}" --no-yield \
        --require client@64=1.25 --require client@256=1.1 --require client-three@64=1 --require client-policy@64=1.15
    suite polling "" "${versus[@]}" --only steady,busy,slow-disk \
        --at-most steady-cpu@500=1.2 --at-most steady-cpu@2000=2.2 \
        --require busy@1=0.9 --require busy@64=0.9 --require slow-disk@1=0.95 --require slow-disk@64=0.95
    suite polling-limited CAP_SYS_ADMIN tests/support/runner/as-root "${versus[@]}" --only limited \
        --require limited@1=0.9 --require limited@64=0.9
}

# The figures of docs/overload.md, less the noise.
overload() {
    benchmark overload "${binary[@]}" --only brownout,neighbours,herd,slow-holders,false-alarms \
        --require goodput=0.85 --require refused-at-once=0.95 --require goodput-after=0.9 \
        --require refusals-in-0.1-ms=0.98 --require flood-keeps=0.3 --require lock-in-use=0.95 \
        --at-most holders-lost=0 --at-most grants-for-nobody=0.03 --at-most closed-by-refusal=0 \
        --at-most calm-p99-times=2.2 --at-most strict-p99-times=1.4 --at-most calm-unserved=0 \
        --at-most herd-unanswered=0 --at-most commands-a-waiter=2.5 --at-most waited-in-vain=0.1 \
        --at-most cold-start=0 --at-most burst=0 --at-most slow-sync=0 --at-most snapshot=0 \
        --at-most failover=0
}

endurance() {
    benchmark overload "${binary[@]}" --only onset,herd-onset,endurance --minutes 8 \
        --at-most calm-unserved=0 --at-most near-share-unserved=15 \
        --at-most herd-unanswered=0 --at-most elections=0 \
        --mostly-at-most onset-p99-times=3 --mostly-at-most calm-p99-times=2.2 \
        --mostly-at-most herd-onset-p99-ms=600
}

# Takes the suite's name, and scenes and options. `tests/suites/brownout/run.py --help` explains the figures.
brownout_suite() {
    suite "$1" "" tests/suites/brownout/run.py "${@:2}" \
        --binary target/dist/leasehold --seed "${LEASEHOLD_SEED:-$RANDOM}" \
        --at-most false-refusals=0 --at-most false-concerns=0 --at-least batch-speed=0.95 \
        --at-least useful=0.9 --at-most late=0.05 --at-least jobs-part=0.05 --at-most jobs-part=0.35 \
        --at-most first-refusal=2.5 --at-most freeze-first-refusal=2 \
        --at-most last-refusal=2.5 --at-most lasting-refusals=0 \
        --at-most freed-ms=250 --at-least refusals-in-0.1-ms=0.97 --at-most neighbour-p99-times=2.2 \
        --at-most control-useful=0.2 --at-most concern-s=30 --at-least times-rival=2 --at-most errors=0
}

brownout() {
    local others=(rush query-timeout jobs control freeze poller
        pauses batch-wait batch-no-wait batch-target phases stalls bursts healthy)
    brownout_suite brownout-8 slowdown failover "${others[@]}" --rounds 3 --jobs 6
    brownout_suite brownout-released slowdown jobs freeze poller batch-wait batch-no-wait stalls healthy \
        --domain-target --client "$LAST_RELEASE" --rounds 3 --jobs 6
    # At this rate, runs side by side would compete for the CPUs. So most scenes run only once.
    local busy=(--rate 200 --threads 160 --pool 8 --write 0.01 --target 1.5 --at-least refusals-in-0.1-ms=0.99)
    brownout_suite brownout-200 slowdown failover "${busy[@]}" --rounds 3
    brownout_suite brownout-200-once pools "${others[@]}" "${busy[@]}"
}

# The parts that consist of Rust tests.
run_long_tests() {
    case "$1" in
        # Every binary that has no part of its own, so that a new one is not left out.
        long-tests) long_tests "not binary(/^(e2e|faults|cluster|fencing)$/)" ;;
        long-node) long_tests "binary(e2e) | binary(faults)" ;;
        long-cluster) long_tests "binary(cluster) - test(/^(proof|rollback|rivals|steady)::/)" ;;
        long-fencing) long_tests "binary(fencing)" ;;
        long-kills) long_kills ;;
        faults-killed) long_faults "test(::killed::)" ;;
        faults-frozen) long_faults "test(/::(frozen|members)::/)" ;;
        faults-leader) long_faults "test(::partitions::the_leader)" ;;
        faults-network) long_faults "test(::partitions::) - test(::the_leader)" ;;
        faults-other) long_faults "not test(/::(killed|frozen|members|partitions|chaos|oracle)::/)" ;;
        upgrade) with_last_release experiment "test(upgrade::) | test(fairness::)" ;;
        old-copies) long_tests "binary(cluster) & test(/^(rollback|rivals)::/)" ;;
        proof) experiment "test(proof::with_the_fence)" ;;
        proof-controls) experiment "test(proof::) - test(with_the_fence)" ;;
        chaos) chaos ;;
        swarm) swarm ;;
        steady) experiment "test(/^steady::/)" ;;
        *) false ;;
    esac
}

run_full_part() {
    case "$1" in
        long-tests)
            suite "$1" nextest run_long_tests "$1"
            suite load-generator "" cargo test --locked -q -p leasehold-load
            ;;
        long-openapi)
            LEASEHOLD_FULL=1 suite "$1" "Python, Java, Go, Ruby, PHP" tests/suites/openapi/run --seed "${LEASEHOLD_SEED:-$RANDOM}"
            ;;
        long-browser)
            LEASEHOLD_FULL=1 browser_suite "$1"
            LEASEHOLD_FULL=1 browser_suite healthy-traffic
            ;;
        long-clients)
            LEASEHOLD_FULL=1 client_suites long- --full
            suite java-agent "$CLIENT_NEEDS, nginx, HAProxy" tests/suites/clients/run agent
            suite node-consumers "$CLIENT_NEEDS" tests/suites/clients/run consumers
            suite long-waits "$CLIENT_NEEDS" with_last_release tests/suites/clients/run long-waits "$LAST_RELEASE"
            suite released-node "$CLIENT_NEEDS" with_last_release conformance_on_released_node
            ;;
        shedlock) suite "$1" "$CLIENT_NEEDS, PostgreSQL" tests/suites/clients/run shedlock ;;
        long-monitoring)
            PATH=$tools/promtool-3:$PATH suite prometheus-3 "Node.js, npm packages, promtool 3" \
                npm --prefix tests run -s alert-rules
            alert_drills long-alert-drills
            ;;
        client-speed) suite "$1" "Node.js, Go, Java" client_speed ;;
        peers)
            suite rivals-lints "Go, staticcheck" go_lints tests/benchmarks/peers/go ./rivals
            suite "$1" "$(needs_of "$1")" peers --at-least curator@64=2.4 --at-least redisson@64=1.1
            ;;
        semaphores) suite "$1" "$(needs_of "$1")" semaphores ;;
        stores) suite "$1" "$(needs_of "$1")" tests/suites/stores/run ;;
        feed) suite feed-recipes "Python, PostgreSQL, Prometheus, jq" tests/suites/feed/run ;;
        spreadsheets)
            PYTHONPATH=plugins/clients/conformance suite "$1" "Python, LibreOffice" \
                python3 -B tests/suites/spreadsheets/run.py
            ;;
        kubernetes) suite "$1" "Python tools, $PACKAGING_NEEDS, CAP_SYS_ADMIN" tests/suites/kubernetes/run ;;
        systemd) suite "$1" "$PACKAGING_NEEDS, nspawn, CAP_SYS_ADMIN" tests/suites/systemd/run ;;
        memory)
            suite memory-floods "Python, CAP_SYS_ADMIN" under_memory_limits floods
            suite steady-load "Python, CAP_SYS_ADMIN" under_memory_limits steady
            suite many-labels "Python, CAP_SYS_ADMIN" under_memory_limits labels
            suite bulk-jobs "Python, Node.js, CAP_SYS_ADMIN" under_memory_limits bulk --release "$LAST_RELEASE"
            ;;
        postgres) suite "$1" "Node.js, PostgreSQL" tests/suites/fencing/postgres/versions ;;
        bite) suite "$1" "$RUST_TEST_NEEDS, example policies, CAP_SYS_ADMIN" tests/suites/bite/run.py ;;
        portable)
            suite apple-check "Python tools, Rust linters" tests/suites/portable/run check
            suite portable-tests nextest tests/suites/portable/run test
            ;;
        rustdoc) suite "$1" "" env RUSTDOCFLAGS="-D warnings" cargo doc --no-deps --locked -q ;;
        advisories)
            suite rustsec "Python tools" "$python_tools/bin/cargo-deny" --all-features check advisories
            suite osv "osv-scanner, Java" scan_lock_files
            ;;
        packages)
            suite dist "" cargo build --profile dist --locked -q -p leasehold
            LEASEHOLD_FULL=1 suite "$1" "$PACKAGING_NEEDS, CAP_SYS_ADMIN" \
                tests/suites/packaging/run --binary target/dist/leasehold
            ;;
        comparisons | distance | benchmarks | overload | endurance)
            can_run "the part $1" "$(needs_of "$1")" || return 0
            suite dist "" build_for_benchmarks
            "$1"
            ;;
        versus-release)
            can_run "the part $1" "$(needs_of "$1")" || return 0
            suite dist "" build_for_benchmarks
            suite released-dist "" build_release_for_benchmarks
            versus_release
            ;;
        brownout)
            can_run "the part $1" "Python tools, $(needs_of "$1")" || return 0
            suite dist "" cargo build --profile dist --locked -q -p leasehold
            brownout
            ;;
        chaos | swarm) suite "$1" "nextest, CAP_SYS_ADMIN, TUN, nftables" run_long_tests "$1" ;;
        steady) suite "$1" "nextest, CAP_SYS_ADMIN, TUN" run_long_tests "$1" ;;
        proof | proof-controls | faults-leader | faults-network)
            suite "$1" "nextest, CAP_SYS_ADMIN" run_long_tests "$1"
            ;;
        *) suite "$1" nextest run_long_tests "$1" ;;
    esac
}
