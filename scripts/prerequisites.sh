# shellcheck shell=bash
# Checks and installs what the tests need. Sourced by ./test, which sets $scratch.

: "${scratch:?}"
export SENDOFF_TEST_TOOLS=${SENDOFF_TEST_TOOLS:-$HOME/.cache/sendoff-test}
export PATH=$SENDOFF_TEST_TOOLS/nextest/bin:$PATH:/usr/sbin

nextest_version=0.9.132
nats_version=2.15.4

has() { command -v "$1" >/dev/null; }
at_least() { printf '%s\n%s\n' "$2" "$1" | sort --version-sort --check=quiet; }

die() {
    printf './test: %s\n' "$@" >&2
    exit 2
}

# Runs an installer and shows its output only if it fails.
install_with() {
    local what=$1
    shift
    echo "Installing $what"
    "$@" >"$scratch/install.log" 2>&1 && return
    tail -n 20 "$scratch/install.log" >&2
    die "could not install $what"
}

need_toolchain() {
    local missing=() needed found
    needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    has cargo || die "Rust $needed or later is required: see https://rustup.rs"
    found=$(rustc --version | cut -d ' ' -f 2)
    at_least "${found%%-*}" "$needed" || missing+=("Rust $needed is required, found $found: rustup update")
    cargo fmt --version >/dev/null 2>&1 || missing+=("rustfmt is missing: rustup component add rustfmt")
    cargo clippy --version >/dev/null 2>&1 || missing+=("clippy is missing: rustup component add clippy")
    { has cc && has c++ && has make; } ||
        missing+=("C and C++ compilers and make are required: apt-get install build-essential")
    [ ${#missing[@]} -eq 0 ] || die "${missing[@]}"
}

# A full disk would otherwise show up as a database crash in the middle of the run.
warn_of_low_disk() {
    local free
    free=$(df --output=avail --block-size=1G "$scratch" | tail -n 1)
    [ "$free" -ge 10 ] || echo "./test: only ${free// /} GB of disk are free; 10 GB are recommended" >&2
}

has_postgres() {
    local folder
    for folder in /usr/lib/postgresql/*; do
        [ -x "$folder/bin/initdb" ] && at_least "${folder##*/}" 15 && return 0
    done
    return 1
}

missing_openssl_packages() {
    has pkg-config || echo pkg-config
    pkg-config --exists openssl 2>/dev/null || echo libssl-dev
}

# For librdkafka.
missing_build_packages() {
    missing_openssl_packages
    has cmake || echo cmake
    pkg-config --exists zlib 2>/dev/null || echo zlib1g-dev
}

missing_galera_packages() { [ -e /usr/lib/galera/libgalera_smm.so ] || echo galera-4; }

missing_lint_packages() { has shellcheck || echo shellcheck; }

missing_database_packages() {
    local name
    has_postgres || echo postgresql
    has psql || echo postgresql-client
    has mariadbd || echo mariadb-server-core
    has mariadb-dump || echo mariadb-client
    for name in pgbouncer sqlite3 curl jq openssl; do has "$name" || echo "$name"; done
}

missing_redis_packages() { has redis-server || echo redis-server; }

missing_server_packages() {
    missing_database_packages
    missing_redis_packages
    has nats-server || echo nats-server
    [ -x /usr/lib/rabbitmq/bin/rabbitmq-server ] || echo rabbitmq-server
}

# mysqlclient has no wheels for Linux.
missing_mysqlclient_packages() { pkg-config --exists libmariadb 2>/dev/null || echo libmariadb-dev; }

missing_browser_packages() { has chromium || printf '%s\n' chromium fonts-inter; }

missing_language_packages() {
    php -r 'exit((int) !extension_loaded("pdo_mysql"));' 2>/dev/null || printf '%s\n' php-cli php-mysql
    [ -e /usr/share/java/postgresql.jar ] || echo libpostgresql-jdbc-java
    [ -e /usr/share/java/mariadb-java-client.jar ] || echo libmariadb-java
}

# Installs the programs only: no service is started and no database cluster is created.
apt_install() (
    overrides=(/etc/postgresql-common/createcluster.d/sendoff-test.conf)
    trap 'rm -f "${overrides[@]}"' EXIT
    mkdir -p "${overrides[0]%/*}"
    echo 'create_main_cluster = false' >"${overrides[0]}"
    if [ ! -e /usr/sbin/policy-rc.d ]; then
        overrides+=(/usr/sbin/policy-rc.d)
        printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
        chmod +x /usr/sbin/policy-rc.d
    fi
    export DEBIAN_FRONTEND=noninteractive
    apt=(apt-get -qq -y --no-install-recommends -o DPkg::Lock::Timeout=300)
    "${apt[@]}" install "$@" || { "${apt[@]}" update; "${apt[@]}" install "$@"; }
)

# $1 names a missing_*_packages function.
need_packages() {
    local packages
    mapfile -t packages < <("missing_$1_packages")
    [ ${#packages[@]} -gt 0 ] || return 0
    has apt-get || die "install the equivalents of these Debian packages: ${packages[*]}"
    [ "$(id -u)" -eq 0 ] || die "packages are missing: sudo apt-get install ${packages[*]}"
    install_with "${packages[*]}" apt_install "${packages[@]}"
    mapfile -t packages < <("missing_$1_packages")
    [ ${#packages[@]} -eq 0 ] || die "still missing or too old (PostgreSQL must be 15 or later): ${packages[*]}"
}

# Debian's languages are too old. If the installed version $3 of $1 is below $2, this puts conda-forge's package $4 on the PATH.
need_language() {
    local name=$1 needed=$2 found=$3 package=$4
    local folder=$SENDOFF_TEST_TOOLS/$package-$needed
    if at_least "${found:-0}" "$needed"; then return; fi

    PATH=$folder/bin:$PATH
    if [ -d "$folder/bin" ]; then return; fi
    has micromamba || die "install $name $needed or later"
    install_with "$name $needed" micromamba create -y -p "$folder" -c conda-forge "$package=$needed"
}

# Prints the first version number in a command's output.
version_of() { "$@" 2>/dev/null | grep -oE '[0-9]+(\.[0-9]+)*' | sed -n 1p; }

need_python() { need_language Python 3.15 "$(version_of python3 --version)" python; }
need_node() { need_language Node.js 26 "$(version_of node --version)" nodejs; }
need_go() { need_language Go 1.27 "$(version_of go env GOVERSION)" go-nocgo; }

need_java() {
    need_language Maven 3.10 "$(version_of mvn --batch-mode --version)" maven
    need_language Java 25 "$(version_of javac --version)" openjdk
}

install_python_tools() {
    local folder=$1 python=$2
    shift 2
    "$python" -m venv --clear "$folder" &&
        "$folder/bin/pip" install --disable-pip-version-check "$@" &&
        echo "$("$python" --version) $*" >"$folder/installed"
}

# Keeps the virtual environment $1 at exactly the requirements that follow.
need_python_tools() {
    local folder=$SENDOFF_TEST_TOOLS/$1 python=${venv_python:-python3}
    shift
    need_python
    [ "$(cat "$folder/installed" 2>/dev/null)" != "$("$python" --version) $*" ] || return 0
    install_with "$*" install_python_tools "$folder" "$python" "$@"
}

# For the Python programs in the manual.
need_psycopg() { need_python_tools psycopg 'psycopg[binary]==3.3.11'; }

# Pinned, because moto_tuning.py patches its internals. AWS's signer for MSK shares its boto3.
need_moto() { need_python_tools moto 'moto[server]==5.2.7' aws-msk-iam-sasl-signer-python==1.0.2; }

# The official libraries that the webhook tests use as receivers.
need_receivers() { need_python_tools receivers standardwebhooks==1.4.2 cloudevents==2.2.0; }

# BabelQueue's own SDK, with its broker clients and the CloudEvents SDK.
need_babelqueue() {
    need_python_tools babelqueue babelqueue==1.24.0 confluent-kafka==2.16.2 pika==1.5.2 redis==8.2.1 cloudevents==2.2.0
}

# Confluent's serializers, for examples/avro.
need_avro() { need_python_tools avro 'confluent-kafka[avro]==2.16.2'; }

# Neither Debian nor conda-forge has a current server, so build it from source (about a minute).
need_current_nats() {
    local folder=$SENDOFF_TEST_TOOLS/nats
    [ "$("$folder/bin/nats-server" --version 2>/dev/null)" != "nats-server: v$nats_version" ] || return 0
    need_go
    install_with "nats-server $nats_version" env CGO_ENABLED=0 GOBIN="$folder/bin" \
        go install -ldflags='-s -w' "github.com/nats-io/nats-server/v2@v$nats_version"
}

need_valkey() {
    local folder=$SENDOFF_TEST_TOOLS/valkey version=9.1.0
    [[ $("$folder/bin/valkey-server" --version 2>/dev/null) != *"v=$version "* ]] || return 0
    has micromamba || die "install micromamba, or run ./test tests with SENDOFF_TEST_REDIS_SERVER set"
    install_with "Valkey $version" micromamba create -y -p "$folder" -c conda-forge "valkey-server=$version"
}

# Debian 12 has PgBouncer 1.18, which cannot keep prepared statements. So this builds Debian 13's.
need_current_pgbouncer() {
    [ ! -x "$SENDOFF_TEST_TOOLS/pgbouncer/pgbouncer" ] || return 0
    need_packages pgbouncer
    install_with "a current PgBouncer" build_pgbouncer "$SENDOFF_TEST_TOOLS/pgbouncer"
}

missing_pgbouncer_packages() { [ -e /usr/include/event2/event.h ] || echo libevent-dev; }

build_pgbouncer() (
    local work=$scratch/pgbouncer-source
    local apt=(apt-get -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=-
        -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work/cache")

    mkdir -p "$work"/{lists,cache} "$1" && cd "$work" || return
    echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main" >sources.list
    "${apt[@]}" update && "${apt[@]}" source --download-only pgbouncer && tar -xf pgbouncer_*.orig.tar.* || return

    cd pgbouncer-*/ && ./configure --without-cares CFLAGS=-O1 && make pgbouncer && cp pgbouncer "$1"
)

need_mysql() {
    local folder=$SENDOFF_TEST_TOOLS/mysql-$1
    if [ -x "$folder/bin/mysqld" ] && [ -x "$folder/bin/mysqldump" ]; then return 0; fi
    has micromamba || die "install micromamba, or run ./test tests with SENDOFF_TEST_MYSQL_SERVER set"
    install_with "MySQL $1" micromamba create -y -p "$folder" -c conda-forge "mysql-server=$1" "mysql-client=$1"
}

need_connect() { need_jars "Kafka Connect" crates/conformance/src/servers/connect/pom.xml connect; }

# Keeps the tool folder $3 at the dependencies of the POM $2. $1 names them.
need_jars() {
    local pom=$2 folder=$SENDOFF_TEST_TOOLS/$3
    need_java
    if cmp -s "$pom" "$folder/installed"; then return; fi
    rm -rf "$folder"
    install_with "$1" copy_jars "$pom" "$folder"
    cp "$pom" "$folder/installed"
}

copy_jars() {
    mvn --batch-mode --file "$1" -DoutputDirectory="$2" -DmarkersDirectory="$scratch/markers" \
        org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
}

install_kafka() {
    local source=$1 folder=$2
    rm -rf "$folder"
    copy_jars "$source/pom.xml" "$folder" &&
        javac -proc:none -cp "$folder/*" -d "$scratch/classes" "$source/Broker.java" &&
        jar --create --file "$folder/broker.jar" -C "$scratch/classes" . &&
        echo "$3" >"$folder/installed"
}

need_kafka() {
    local source=crates/conformance/src/servers/kafka folder=$SENDOFF_TEST_TOOLS/kafka sum
    need_java
    sum=$(cat "$source/pom.xml" "$source/Broker.java" | cksum)
    [ "$(cat "$folder/installed" 2>/dev/null)" = "$sum" ] || install_with Kafka install_kafka "$source" "$folder" "$sum"
}

# Not kept with the other tools: under root, the server runs as `postgres`, who cannot read root's home.
need_current_postgres() { need_postgres 18 "$scratch/postgres"; }

# Installs major version $1 in folder $2.
need_postgres() {
    [ ! -x "$2/bin/postgres" ] || return 0
    has micromamba || die "install micromamba, or run ./test tests with SENDOFF_TEST_POSTGRES_BIN set"
    chmod a+x "$scratch"
    install_with "PostgreSQL $1" micromamba create -y -p "$2" -c conda-forge "postgresql=$1"
}

missing_packaging_packages() {
    has perl || echo perl
    has man || echo man-db
    has systemd-analyze || echo systemd
}

missing_emulator_packages() { has qemu-aarch64 || echo qemu-user; }

need_package_tests() {
    local folder=$SENDOFF_TEST_TOOLS/glibc-2.17 platform=64
    need_node
    need_packages packaging
    need_python_tools packages pytest==9.2.0 auditwheel==6.8.2
    [ ! -d "$folder" ] || return 0
    has micromamba || die "install micromamba, which provides the old glibc that the packages are tested on"
    [ "$(uname -m)" = x86_64 ] || platform=$(uname -m)
    install_with "glibc 2.17" micromamba create -y -p "$folder" -c conda-forge "sysroot_linux-$platform=2.17"
}

need_migration_tools() {
    local folder=$SENDOFF_TEST_TOOLS/knex
    local packages=(knex@3.3.0 pg@8.23.1 mysql2@3.27.0 better-sqlite3@13.2.0)
    need_python_tools migrations alembic==1.21.0 sqlalchemy==2.1.11 django==6.1.4 'psycopg[binary]==3.3.11' pymysql==1.2.4
    need_jars Flyway examples/migrations/flyway/pom.xml flyway
    need_node
    [ "$(cat "$folder/installed" 2>/dev/null)" != "${packages[*]}" ] || return 0
    install_with "${packages[*]}" npm install --no-audit --no-fund --ignore-scripts --prefix "$folder" "${packages[@]}"
    echo "${packages[*]}" >"$folder/installed"
}

need_playwright() { need_python_tools browser playwright==1.66.1; }

need_browser() {
    need_packages browser
    need_playwright
}

need_javascript_linters() {
    local folder=$SENDOFF_TEST_TOOLS/javascript packages=(oxlint@1.101.0 typescript@7.1.2 uplot@1.6.32)
    need_node
    [ "$(cat "$folder/installed" 2>/dev/null)" != "${packages[*]}" ] || return 0
    install_with "${packages[*]}" npm install --no-audit --no-fund --prefix "$folder" "${packages[@]}"
    echo "${packages[*]}" >"$folder/installed"
}

install_actionlint() {
    { has micromamba && micromamba create -y -p "$1" -c conda-forge "actionlint=$2"; } ||
        GOBIN=$1/bin go install "github.com/rhysd/actionlint/cmd/actionlint@v$2"
}

need_actionlint() {
    local folder=$SENDOFF_TEST_TOOLS/actionlint version=1.7.12
    [[ $("$folder/bin/actionlint" -version 2>/dev/null) == *"$version"* ]] ||
        install_with "actionlint $version" install_actionlint "$folder" "$version"
}

missing_chart_packages() {
    has bwrap || echo bubblewrap
    has wget || echo wget
    has promtool || echo prometheus
}

# This build reports no version, so the package's record is checked.
need_compose() {
    local folder=$SENDOFF_TEST_TOOLS/compose version=5.5.1
    ! compgen -G "$folder/conda-meta/docker-compose-$version-*.json" >/dev/null || return 0
    has micromamba || die "install micromamba, which provides Docker Compose"
    install_with "Docker Compose $version" micromamba create -y -p "$folder" -c conda-forge "docker-compose=$version"
}

need_chart_tools() {
    local folder=$SENDOFF_TEST_TOOLS/helm version=4.2.0
    need_packages chart
    need_compose
    need_python_tools chart kubernetes-validate==1.37.0
    [[ $("$folder/bin/helm" version --short 2>/dev/null) != *"$version"* ]] || return 0
    has micromamba || die "install micromamba, which provides Helm"
    install_with "Helm $version" micromamba create -y -p "$folder" -c conda-forge "kubernetes-helm=$version"
}

# This build reports no version, so the package's record is checked.
need_prometheus() {
    local folder=$SENDOFF_TEST_TOOLS/prometheus version=2.34.0
    ! compgen -G "$folder/conda-meta/prometheus-$version-*.json" >/dev/null || return 0
    has micromamba || die "install micromamba, which provides Prometheus"
    install_with "Prometheus $version" micromamba create -y -p "$folder" -c conda-forge "prometheus=$version"
}

install_selene() {
    { has micromamba && micromamba create -y -p "$1" -c conda-forge "selene=$2"; } ||
        cargo install --locked --root "$1" --version "$2" selene
}

need_selene() {
    local folder=$SENDOFF_TEST_TOOLS/selene version=0.29.0
    [ "$("$folder/bin/selene" --version 2>/dev/null)" = "selene $version" ] ||
        install_with "selene $version" install_selene "$folder" "$version"
}

need_client_linters() {
    need_go
    need_javascript_linters
    need_packages lint
    need_java
    need_python_tools lint ruff==0.17.8 mypy==2.5.0
}

need_linters() {
    need_client_linters
    need_selene
    need_actionlint
    need_playwright
}

# conda-forge's build installs in seconds; compiling it takes minutes.
install_nextest() {
    { has micromamba && micromamba create -y -p "$1" -c conda-forge "cargo-nextest=$nextest_version"; } ||
        cargo install --locked --root "$1" --version "$nextest_version" cargo-nextest
}

need_nextest() {
    local found
    found=$(cargo nextest --version 2>/dev/null | awk 'NR == 1 { print $2 }')
    at_least "${found:-0}" "$nextest_version" ||
        install_with "cargo-nextest $nextest_version" install_nextest "$SENDOFF_TEST_TOOLS/nextest"
}
