# Shared by queues.sh and queue_speed.sh; source it after ../lib.sh.

installed=$clients/queues

python_queues() { # Celery, RQ and Dramatiq, in $installed/venv
    cmp -s "$here/queues/requirements.txt" "$installed/requirements.txt" && return
    python3 -m venv "$installed/venv"
    steadily "$installed/venv/bin/pip" install --quiet --disable-pip-version-check \
        --requirement "$here/queues/requirements.txt"
    cp "$here/queues/requirements.txt" "$installed"
}

node_queues() { # BullMQ, where `require` finds it
    mkdir -p "$installed"
    node_runtime
    if [ ! -d "$installed/node_modules/bullmq" ] ||
        ! cmp -s "$here/queues/package.json" "$installed/package.json"; then
        cp "$here/queues/package.json" "$installed"
        (cd "$installed" && steadily npm install --silent --no-fund --no-audit)
    fi
    export NODE_PATH=$installed/node_modules
}

eventually() { # eventually COMMAND...: until it succeeds, for at most a minute
    local end=$((SECONDS + 60))
    until "$@" >"$work/eventually.log" 2>&1; do
        [ "$SECONDS" -lt "$end" ] || fail "$*: $(cat "$work/eventually.log")"
        sleep 0.1
    done
}

answers() { # answers PATTERN REDIS_CLI_ARGUMENT...
    redis-cli "${@:2}" | tee /dev/stderr | grep -Ex "$1"
}

start_redis() { # start_redis [OPTION ...]: sets redis_port
    need redis-server redis-server
    redis_port=$(free_ports 1)
    redis-server --bind 127.0.0.1 --port "$redis_port" --dir "$work" --save "" "$@" \
        >"$work/redis.log" &
    pids[redis]=$!
    eventually answers PONG -p "$redis_port" PING
}

start_cluster() { # start_cluster [SERVE OPTION ...]: three nodes that all reach a majority
    local port
    start_ring 3 "$@"
    eventually "$PEERAGE" cluster wait --nodes 3 --timeout 30 --addr "127.0.0.1:${ports[0]}"
    for port in "${ports[@]}"; do eventually answers '[0-9]+' -p "$port" INCR ready; done
}

single_partition() { # single_partition DATABASE: returns once every node applies the policy
    local port script='return redis.call("EXISTS", unpack(KEYS))'
    "$PEERAGE" bucket set "db$1" --single-partition --addr "127.0.0.1:${ports[0]}" >/dev/null ||
        fail "cannot make db$1 a single-partition bucket"
    for port in "${ports[@]}"; do
        eventually answers 0 -p "$port" -n "$1" EVAL "$script" 4 a b c d
    done
}
