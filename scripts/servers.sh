# shellcheck shell=bash
# Private servers on loopback, for an example and a benchmark. Their data is in $scratch.
# Source prerequisites.sh first.

: "${scratch:?}"

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }

wait_until() {
    local deadline=$((SECONDS + 180))
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "timed out waiting for: $*" >&2; exit 1; }
        sleep 0.2
    done
}

# PostgreSQL and PgBouncer refuse to run as root.
as_database_owner() {
    if [ "$(id -u)" -eq 0 ]; then runuser -u postgres -- "$@"; else "$@"; fi
}

postgres_program() {
    local folder=${SENDOFF_TEST_POSTGRES_BIN:-$(printf '%s\n' /usr/lib/postgresql/*/bin | sort --version-sort | tail -n 1)}
    as_database_owner "$folder/$1" --pgdata "$scratch/postgres" "${@:2}"
}

start_postgres() { # PORT [SETTING]...
    [ "$(id -u)" -ne 0 ] || chown postgres "$scratch"
    postgres_program initdb -U postgres -A trust -E UTF8 --no-locale >/dev/null

    printf '%s\n' "port = $1" "listen_addresses = '127.0.0.1'" "unix_socket_directories = ''" "${@:2}" \
        >>"$scratch/postgres/postgresql.conf"
    postgres_program pg_ctl --silent --wait --log "$scratch/postgres.log" start
}

# Also kills the script's background jobs, among them the brokers.
stop_servers() {
    jobs -p | xargs -r kill -KILL || true
    wait
    [ ! -e "$scratch/postgres/postmaster.pid" ] || postgres_program pg_ctl --silent --wait --mode immediate stop
} 2>/dev/null

# Afterwards, $! is the broker. A second start on the same port keeps the data.
start_kafka() { # PORT
    local java=(java -Xmx512m -cp "$SENDOFF_TEST_TOOLS/kafka/*")
    local settings=$scratch/kafka.properties
    local controller

    if [ ! -e "$settings" ]; then
        controller=127.0.0.1:$(free_port)
        printf '%s\n' node.id=1 process.roles=broker,controller "log.dirs=$scratch/kafka" num.partitions=6 \
            "listeners=PLAINTEXT://127.0.0.1:$1,CONTROLLER://$controller" controller.listener.names=CONTROLLER \
            "controller.quorum.voters=1@$controller" offsets.topic.replication.factor=1 offsets.topic.num.partitions=1 \
            group.initial.rebalance.delay.ms=0 >"$settings"
        "${java[@]}" kafka.tools.StorageTool format -c "$settings" -t c2VuZG9mZi10ZXN0LWthZg >"$scratch/kafka.log" 2>&1
    fi

    rm "$scratch/kafka.log"
    "${java[@]}" kafka.Kafka "$settings" >"$scratch/kafka.log" 2>&1 &
    wait_until grep -qs 'Kafka Server started' "$scratch/kafka.log"
}

# The same for NATS.
start_nats() { # PORT
    rm -f "$scratch/nats.log"
    nats-server --addr 127.0.0.1 --port "$1" --jetstream --store_dir "$scratch/nats" >"$scratch/nats.log" 2>&1 &
    wait_until grep -qs 'Server is ready' "$scratch/nats.log"
}
