# What tests can need, and whether this machine has it. A suite or an `#[ignore = "needs A, B"]`
# uses these names.

# Programs from apt. The tests check the distribution's own servers and packaging tools, and these
# do not run from another directory. Of names joined by `|`, the first that apt knows is taken.
declare -A PACKAGES=(
    [venv]="python3 python3-venv ca-certificates"
    [curl]=curl
    [jq]=jq
    [sqlite3]=sqlite3
    [openssl]=openssl
    [pgrep]=procps
    [iproute2]=iproute2
    [nftables]=nftables
    [mount]=mount
    [e2fsprogs]=e2fsprogs
    [btrfs-progs]=btrfs-progs
    [strace]=strace
    [libfaketime]=libfaketime
    [clang]="clang-19|clang lld-19|lld"
    [nginx]="nginx-light|nginx"
    [HAProxy]=haproxy
    [PostgreSQL]=postgresql
    [PgBouncer]=pgbouncer
    [Redis]=redis-server
    [MariaDB]=mariadb-server-core
    [Prometheus]=prometheus
    [Chromium]=chromium-headless-shell
    [LibreOffice]="libreoffice-calc-nogui|libreoffice-calc"
    [JDBC]=libpostgresql-jdbc-java
    [Ruby]="ruby ruby-typhoeus"
    [PHP]="php-cli php-curl php-mbstring php-guzzlehttp-guzzle"
    [packaging tools]="dpkg-dev lintian systemd adduser umoci skopeo"
    [nspawn]="systemd-container debootstrap"
    [Valgrind]=valgrind
    [ZooKeeper]=zookeeper
    [protoc]="protobuf-compiler libprotobuf-dev"
)

# Programs from conda-forge, which go into target/tools. A language is installed only if the
# PATH lacks a recent enough release of it.
declare -A CONDA_PACKAGES=(
    [nextest]="cargo-nextest=0.9.132"
    [Helm]="--no-deps kubernetes-helm=4"
    [actionlint]="--no-deps actionlint=1.7"
    [osv-scanner]="osv-scanner=2.2"
    [Python]="python=3.15"
    [Node.js]="nodejs=26"
    [Go]="go-nocgo=1.27"
    [Java]="openjdk=25 maven"
    [MySQL]="mysql-server=9.6"
    [MongoDB]="mongodb=8.3"
    [MinIO]="minio-server=2025.01.20"
    # Its other dependencies are a second C toolchain.
    [Rust for Wasm]="--no-deps rust=1.96 rust-std-$(uname -m)-unknown-linux-gnu=1.96 rust-std-wasm32-unknown-unknown=1.96"
)

# The conda project's library for installing packages.
RATTLER=py-rattler==0.30.2
STATICCHECK=honnef.co/go/tools/cmd/staticcheck@v0.8.2
# Prometheus 3.17. Debian and conda-forge have only Prometheus 2.
PROMTOOL=github.com/prometheus/prometheus/cmd/promtool@v0.317.0

# All that is installed without root, each after what it is installed with.
TOOLS=("Rust linters" rattler Python "Python tools" nextest actionlint osv-scanner Helm Node.js "npm packages"
    Go staticcheck "promtool 3" etcd Java "Rust for Wasm" MySQL MongoDB MinIO)

# What nobody can install, and why it may be missing.
declare -A PRIVILEGES=(
    [root]="this user is not root and cannot use sudo"
    [CAP_SYS_ADMIN]="mounts and network namespaces are not permitted; a container needs --privileged"
    [user namespaces]="this user may not create them, or mount /proc in them"
    [loop devices]="an ext4 image cannot be mounted"
    [TUN]="a TUN device cannot be created"
    [Btrfs]="a Btrfs image cannot be mounted"
)

on_path() {
    local program
    for program in "$@"; do
        command -v "$program" >/dev/null || return
    done
}

# is_at_least VERSION COMMAND...: compares the first version number that the command prints.
is_at_least() {
    [[ $("${@:2}") =~ [0-9]+(\.[0-9]+)* ]] && printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --version-sort --check=quiet
}

# Ubuntu has Chromium only as a snap, so any installed build will do.
find_chromium() {
    command -v ${CHROMIUM:+"$CHROMIUM"} chromium-headless-shell chromium google-chrome | sed -n 1p
}

# Takes a program that formats an image.
can_mount_image() {
    local image=$scratch/image
    rm -f "$image"
    # Btrfs takes no volume that is much smaller. The file is sparse.
    truncate --size 128M "$image" &&
        "$1" -q "$image" &&
        tests/support/runner/isolated mount -o loop "$image" "$TMPDIR"
}

# Prints what a tool is installed from, so that a change of it causes a new installation.
recipe() {
    case "$1" in
        "Python tools") cat tests/support/runner/requirements.txt plugins/clients/python/tests/requirements.txt ;;
        "npm packages") cat tests/package-lock.json ;;
        rattler) echo "$RATTLER" ;;
        staticcheck) echo "$STATICCHECK" ;;
        "promtool 3") echo "$PROMTOOL" ;;
        etcd) cat tests/benchmarks/etcd/go.mod ;;
        *) echo "${CONDA_PACKAGES[$1]}" ;;
    esac
    # Installed tools contain their own path.
    echo "$tools"
}

is_installed() {
    recipe "$1" | cmp -s - "$tools/installed/$1"
}

probe() {
    case "$1" in
        venv) python3 -c 'import ensurepip' ;;
        Python) is_at_least 3.15 python3 --version ;;
        Node.js) is_at_least 26 node --version && on_path npm ;;
        Go) is_at_least 1.27 go version ;;
        Java) is_at_least 25 javac --version && on_path mvn ;;
        curl | jq | sqlite3 | openssl | pgrep | mount | nginx | HAProxy | PgBouncer | Valgrind) on_path "${1,,}" ;;
        protoc) on_path protoc && [ -f /usr/include/google/protobuf/descriptor.proto ] ;;
        iproute2) on_path ip ;;
        nftables) on_path nft ;;
        e2fsprogs) on_path mke2fs ;;
        btrfs-progs) on_path mkfs.btrfs ;;
        strace) strace true ;;
        libfaketime) compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' ;;
        clang) on_path clang-19 wasm-ld-19 || { on_path wasm-ld && clang -std=c23 -E - </dev/null; } ;;
        PostgreSQL) compgen -G '/usr/lib/postgresql/*/bin/postgres' ;;
        Redis) on_path redis-server redis-cli ;;
        MariaDB) on_path mariadbd ;;
        Prometheus) on_path prometheus promtool ;;
        Chromium) [ -n "$(find_chromium)" ] ;;
        LibreOffice) [ -f /usr/lib/libreoffice/program/libsclo.so ] && on_path soffice ;;
        JDBC) [ -f /usr/share/java/postgresql.jar ] ;;
        Ruby) ruby -e 'require "typhoeus"' ;;
        PHP) php -r 'require "GuzzleHttp/autoload.php"; curl_version(); mb_strlen("");' ;;
        "packaging tools") on_path dpkg-shlibdeps lintian systemd-analyze adduser umoci skopeo ;;
        nspawn) on_path systemd-nspawn debootstrap ;;
        ZooKeeper) [ -f /usr/share/java/zookeeper.jar ] ;;
        "Rust linters") cargo fmt --version && cargo clippy --version ;;
        rattler | "Python tools" | nextest | actionlint | osv-scanner | Helm | staticcheck | "promtool 3" | etcd | \
            MySQL | MongoDB | MinIO)
            is_installed "$1"
            ;;
        "npm packages") is_installed "$1" && [ -d tests/node_modules ] ;;
        "Rust for Wasm")
            [ -d "$(rustc --print target-libdir --target wasm32-unknown-unknown)" ] || is_installed "$1"
            ;;
        root) tests/support/runner/as-root true ;;
        CAP_SYS_ADMIN) tests/support/runner/isolated ip link add near type veth peer name far ;;
        "user namespaces") unshare --map-root-user --net --time --pid --fork --mount-proc true ;;
        "loop devices") can_mount_image mkfs.ext4 ;;
        TUN) tests/support/runner/isolated ip tuntap add probe mode tun ;;
        Btrfs) can_mount_image mkfs.btrfs ;;
        *) false ;;
    esac >/dev/null 2>&1
}

# Notes that a need is not met, and why. The first reason stays. Files carry it between subshells.
lacks() {
    [ -e "$scratch/lacks/$1" ] || echo "$2" >"$scratch/lacks/$1"
}

has() {
    [ ! -e "$scratch/lacks/$1" ]
}

# Prints the needs of a list such as "A, B", one a line.
split_needs() {
    [ -z "$1" ] || echo "${1//, /$'\n'}"
}

# Prints the first need of a list that is not met, with its reason. Fails if all are met.
first_unmet() {
    local need
    while read -r need; do
        if ! has "$need"; then
            echo "$need ($(<"$scratch/lacks/$need"))"
            return
        fi
    done < <(split_needs "$1")
    return 1
}

# Runs after the installation, because the probes use `ip`, `mount` and `mkfs`.
check_privileges() {
    local need unmet
    if unmet=$(first_unmet "root, iproute2, mount"); then
        lacks CAP_SYS_ADMIN "it needs $unmet"
    fi
    for need in "${!PRIVILEGES[@]}"; do
        probe "$need" || lacks "$need" "${PRIVILEGES[$need]}"
    done
}
