# Keeps the settings of a contributor's shell from changing the results.
#
# The Rust harness gives its programs an environment of their own. The suites in other languages pass
# theirs on, and the installation needs the contributor's proxies and mirrors, so we cannot clear it.

# Whether a LEASEHOLD_ variable is meant for the tests. Any other is a setting of a node or a client.
is_for_the_tests() {
    case "${1#LEASEHOLD_}" in
        BIN | *_BIN | FULL | SEED | FAULT_SEEDS | COMPETITIONS | *_ROUNDS | *_SECONDS) ;;
        REWRITE_GOLDEN | DRILL_SHOTS | POSTGRES_TOOLS | WEEK_DIR) ;;
        *) return 1 ;;
    esac
}

clean_environment() {
    local name direct=${no_proxy:-${NO_PROXY-}}
    for name in $(compgen -e); do
        case "$name" in
            LEASEHOLD_*) is_for_the_tests "$name" || unset "$name" ;;
            FENCING_* | PG[A-Z]* | REDISCLI_* | OTEL_*) unset "$name" ;;
            NO_COLOR | FORCE_COLOR | CLICOLOR* | COLUMNS) unset "$name" ;;
        esac
    done
    # The tests' own servers must not be reached through a proxy. `*` only works on its own.
    if [ "$direct" != "*" ]; then
        direct+="${direct:+,}localhost,127.0.0.1,::1"
    fi
    export no_proxy=$direct NO_PROXY=$direct TZ=UTC
    # Some tests start servers as other users, which must be able to read the tests' files.
    umask 022
}
