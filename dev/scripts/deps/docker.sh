# shellcheck shell=bash disable=SC2154 # dev/scripts/deps.sh sets $log.
# Finds and starts the machine's Docker engine, and gives the user access to it. Sourced by deps.sh and why-no-engine.sh.

# 60 s: a cold start of dockerd with containerd takes 2 to 10 s on a small machine.
readonly ENGINE_WAIT_SECONDS=60
# 10 s: a running engine responds within a second, even on a busy machine.
readonly ENGINE_RESPONSE_SECONDS=10
readonly CAP_SYS_ADMIN=21
readonly NO_PRIVILEGES="this is a container without the privileges that an engine needs"

# Prints "up", "denied" (no permission for this user), "silent" (requests time out), "down" (dockerd is installed but
# not running) or "absent".
engine_state() {
    local answer status=1
    ! have docker || { answer=$(timeout $ENGINE_RESPONSE_SECONDS docker version --format '{{.Server.Version}}' 2>&1) && status=0 || status=$?; }
    if [ $status = 0 ]; then echo up
    elif [ $status = 124 ]; then echo silent
    elif have docker && [[ $answer == *"permission denied"* ]]; then echo denied
    elif have dockerd; then echo down
    else echo absent
    fi
}

systemd_runs() { [ -d /run/systemd/system ] && have systemctl; }
is_in_docker_group() { [[ " $(id -nG "$(id -un)") " == *" docker "* ]]; }
lacks_privileges() { ((!(0x$(sed -n 's/^CapBnd:\s*//p' /proc/self/status) >> CAP_SYS_ADMIN & 1))); }

has_dockers_packages() {
    local states
    states=$(dpkg-query --show --showformat ' ${db:Status-Status} ' docker-ce-cli containerd.io docker-compose-plugin moby-cli 2>/dev/null) || true
    [[ $states == *" installed "* ]]
}

# engine_obstacle STATE: prints why this script cannot provide an engine, or nothing.
engine_obstacle() {
    if [ "$1" != denied ] && lacks_privileges; then
        echo "$NO_PRIVILEGES"
    elif [ "$1" = absent ] && has_dockers_packages; then
        echo "Docker's own packages are installed without their engine, docker-ce"
    elif [ "$1" = absent ] && ! have apt-get; then
        echo "Docker is not installed, and this system has no apt-get"
    elif ! can_become_root; then
        echo "access to an engine needs root, and sudo is unavailable or was denied"
    fi
}

wait_for_engine() {
    local deadline=$((SECONDS + $1)) state
    while [ $SECONDS -lt $deadline ]; do
        state=$(engine_state)
        [ "$state" = up ] || [ "$state" = denied ] && return 0
        [ -z "${2-}" ] || kill -0 "$2" 2>/dev/null || [ -d "/proc/$2" ] || return 1
        sleep 0.2
    done
    return 1
}
start_dockerd() { # start_dockerd <option>... : in the background, outliving this script; true when it answers
    local dockerd_log=/var/log/dockerd.log
    as_root sh -c 'log=$1; shift; setsid nohup dockerd "$@" >"$log" 2>&1 </dev/null & echo $!' sh "$dockerd_log" "$@" >"$log"
    wait_for_engine $ENGINE_WAIT_SECONDS "$(cat "$log")"
}
# A dockerd that was killed leaves its pid file, and the next one refuses to start when some other process has that number.
remove_stale_pid_file() {
    local file=/var/run/docker.pid pid
    pid=$(as_root cat $file 2>/dev/null) || return 0
    [ "$(cat "/proc/$pid/comm" 2>/dev/null)" = dockerd ] || as_root rm -f $file
}
start_engine() {
    case "$(engine_state)" in up | denied) return 0 ;; esac
    log_info "starting the Docker engine"
    if systemd_runs; then
        as_root systemctl start docker >/dev/null 2>&1 && wait_for_engine $ENGINE_WAIT_SECONDS ||
            no_engine "it does not start; see journalctl -u docker"
        return
    fi
    if [ -e /sys/fs/cgroup ] && ! mountpoint -q /sys/fs/cgroup && have cgroupfs-mount; then as_root cgroupfs-mount; fi
    remove_stale_pid_file
    # Fall back to vfs: overlayfs cannot be nested when this machine is itself a container.
    start_dockerd || start_dockerd --storage-driver=vfs || no_engine "dockerd does not start; see /var/log/dockerd.log"
}

# dev/scripts/with-docker.sh applies the membership without a new login.
join_docker_group() {
    [ "$(engine_state)" = denied ] && ! is_in_docker_group || return 0
    log_info "adding $(id -un) to the group docker (access to the engine is equivalent to root)"
    as_root usermod -aG docker "$(id -un)" || no_engine "$(id -un) may not use its socket"
}
