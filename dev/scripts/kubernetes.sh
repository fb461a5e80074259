#!/usr/bin/env bash
# Runs a command beside a new Kubernetes cluster of one node, for `make tier TIER=kubernetes`. To try the manual's guide by hand:
#
#   dev/scripts/deps.sh kubernetes && cargo build -p muster && dev/scripts/kubernetes.sh bash
#
# The command runs on the node: `kubectl`, `docker` and `muster` work, and the names of Services resolve. Every namespace enforces
# Pod Security "restricted". No image is pulled. muster:latest and muster:nginx contain target/debug/muster, or the binary that
# MUSTER names, and nginx:stable is made from this machine's nginx. The API server keeps its data in `muster store`.
#
# The cluster needs root or sudo. It has its own mounts, network, processes and control groups, which end with the command. It cannot
# write the kernel's settings, apart from those of its own network. No packet leaves it.
set -euo pipefail

readonly CACHE=${MUSTER_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/muster}
SOURCE=$(realpath "$(dirname "$0")/../..")
readonly SOURCE PROGRAMS=$CACHE/kubernetes/bin ENGINE=$CACHE/docker-current
# Set aside for documentation (RFC 5737). The gateway does not exist.
readonly NODE=203.0.113.201 GATEWAY=203.0.113.206
readonly PODS=10.244.0.0/16 SERVICES=10.96.0.0/16
# The claims of one run of the tests, with a margin. A volume is not used twice.
readonly VOLUMES=60
# A start takes half a minute. The rest is for a busy machine.
readonly WAIT_SECONDS=600

# The process of each program that `start` has started.
declare -A pids

fail() { printf 'error: %s\nhint: %s\n' "$1" "$2" >&2; exit 1; }

# Prints the mount point of each hierarchy of control groups.
hierarchies() { findmnt --list --noheadings --types cgroup,cgroup2 --output TARGET; }

# own_group MOUNT_POINT: prints the folder for the cluster's control group in that hierarchy.
own_group() {
    local parent=$1
    # Version 1 keeps the cluster within this process's limits. Version 2 gives no controllers to the child of a group with processes.
    [ -e "$1/cgroup.controllers" ] || parent=$(dirname "$(grep -rlx --include=cgroup.procs $$ "$1" 2>/dev/null)")
    echo "$parent/muster-kubernetes-$$"
}

remove_all() {
    local group attempt
    for group in "${groups[@]}"; do
        # The kernel releases a group a moment after its last process.
        for ((attempt = 0; attempt < 100; attempt++)); do
            [ -d "$group" ] || break
            find "$group" -depth -type d -delete 2>/dev/null || sleep 0.1
        done
        [ ! -d "$group" ] || { echo "error: the control group $group is left behind" >&2; status=1; }
    done
    rm -rf --one-file-system "$work"
    exit "$status"
}

# outside USER GROUP PATH COMMAND…: creates the folder and the control groups, and removes them at the end.
outside() {
    local mount_point group
    work=$(mktemp -d) groups=() status=1
    trap remove_all EXIT
    # The shell runs these after the command has ended, when the groups are empty.
    trap 'exit 130' INT TERM HUP
    chmod 755 "$work"
    for mount_point in $(hierarchies); do
        group=$(own_group "$mount_point")
        mkdir "$group"
        groups+=("$group")
        echo "$mount_point $group" >>"$work/groups"
        [ -e "$group/cgroup.controllers" ] || [ ! -e "$group/cpuset.cpus" ] || cp "$group"/../cpuset.{cpus,mems} "$group/"
    done
    unshare --mount --net --uts --ipc --pid --mount-proc --kill-child "$(realpath "$0")" --enter "$work" "$@" && status=0 || status=$?
}

# enter FOLDER …: moves the first process of the namespaces into the cluster's control groups, and hides all others from it.
enter() {
    local group
    while read -r _ group; do echo $$ >"$group/cgroup.procs"; done <"$1/groups"
    exec unshare --cgroup "$0" --inside "$@"
}

isolate_files() {
    local folder layer
    mount -t tmpfs -o mode=755 run /run
    # kubelet, containerd and Docker have fixed paths in these folders.
    for folder in /etc /var/lib /var/log; do
        layer=$work/layers$folder
        mkdir -p "$layer"/{upper,work}
        mount -t overlay -o "lowerdir=$folder,upperdir=$layer/upper,workdir=$layer/work" overlay $folder
    done
    hostname node
    rm -f /etc/resolv.conf /etc/hosts
    printf 'nameserver %s\nsearch default.svc.cluster.local svc.cluster.local\n' $NODE >/etc/resolv.conf
    printf '127.0.0.1 localhost\n%s node\n' $NODE >/etc/hosts
}

# A new /sys shows this network's interfaces. The cluster's control groups become the roots of its hierarchies.
isolate_kernel() {
    local mount_point folder name setting
    mkdir /run/cgroup
    [ -e /sys/fs/cgroup/cgroup.controllers ] || mount -t tmpfs cgroup /run/cgroup
    find /sys/fs/cgroup -maxdepth 1 -type l -exec cp --no-dereference {} /run/cgroup/ \;
    while read -r mount_point folder; do
        mkdir -p "/run/cgroup${mount_point#/sys/fs/cgroup}"
        mount --bind "$folder" "/run/cgroup${mount_point#/sys/fs/cgroup}"
    done <"$work/groups"
    umount --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount --move /run/cgroup /sys/fs/cgroup
    if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        # Only a group without processes passes its controllers on.
        mkdir /sys/fs/cgroup/node
        echo $$ >/sys/fs/cgroup/node/cgroup.procs
        for name in $(</sys/fs/cgroup/cgroup.controllers); do echo "+$name" >/sys/fs/cgroup/cgroup.subtree_control; done
    fi
    for name in /proc/sys/*; do
        [ "$name" = /proc/sys/net ] || mount --bind -o ro "$name" "$name"
    done
    # kubelet wants these values, and would write them. It gets files that have them already.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1; do
        name=$work/${setting//[\/=]/-}
        echo "${setting#*=}" >"$name"
        mount --bind -o ro "$name" "/proc/sys/${setting%=*}"
    done
    # kubelet passes the mounts of volumes on to the containers. The machine shares none of these mounts.
    mount --make-rshared /
}

isolate_network() {
    ip -batch - <<END
link set lo up
link add eth0 type veth peer name gateway
link set gateway up
link set eth0 up
address add $NODE/29 dev eth0
route add default via $GATEWAY
END
    # With forwarding on, Docker does not block the traffic between pods.
    echo 1 >/proc/sys/net/ipv4/ip_forward
}

# start NAME COMMAND…
start() {
    setsid "${@:2}" >"$work/$1.log" 2>&1 </dev/null &
    pids[$1]=$!
}

# await NAME COMMAND…: repeats the command until it succeeds. NAME is the program whose log explains a failure.
await() {
    until "${@:2}" >"$work/await.log" 2>&1; do
        [ $SECONDS -lt $WAIT_SECONDS ] && kill -0 "${pids[$1]}" 2>/dev/null ||
            { tail -n 20 "$work/$1.log" "$work/await.log" >&2; fail "$1 does not start" "see the end of its log above"; }
        sleep 0.5
    done
}

start_engines() {
    mkdir "$work/cni"
    cat >"$work/cni/pods.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "$PODS", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
    cat >"$work/containerd.toml" <<END
version = 3
root = "$work/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
[plugins."io.containerd.cri.v1.images".pinned_images]
sandbox = "docker.io/library/pause:latest"
[plugins."io.containerd.cri.v1.runtime"]
disable_apparmor = true
restrict_oom_score_adj = true
cni = {bin_dirs = ["/usr/lib/cni"], conf_dir = "$work/cni"}
END
    start containerd containerd --config "$work/containerd.toml"
    await containerd test -S /run/containerd/containerd.sock
    # Docker builds the images, and is the Docker host of the guide.
    echo '{"features": {"containerd-snapshotter": true}}' >"$work/daemon.json"
    start dockerd dockerd --config-file "$work/daemon.json" --data-root "$work/docker" --containerd /run/containerd/containerd.sock
    await dockerd docker version
}

# add_program ROOT PROGRAM: copies a program of this machine and its libraries.
add_program() {
    install -D "$2" "$1/usr/bin/${2##*/}"
    "$SOURCE/dev/scripts/libraries.sh" "$2" | xargs --no-run-if-empty cp --dereference --parents --target-directory "$1"
}

# The image nginx:stable has what the manifests and the guide use of the official one, and its stop signal.
build_images() {
    local root=$work/image program
    add_program "$root" /bin/busybox
    mkdir -p "$root"/{bin,etc/nginx,etc/ssl/certs,run,tmp,var/lib/nginx,var/log/nginx}
    for program in $(/bin/busybox --list); do ln -s /usr/bin/busybox "$root/bin/$program"; done
    tar -c -C "$root" . | docker import --change 'ENTRYPOINT ["/bin/sleep", "2147483647"]' --change 'USER 65535' - pause:latest
    for program in nginx curl; do add_program "$root" "$(command -v $program)"; done
    # The libraries of a debug build.
    add_program "$root" "$muster" && rm "$root/usr/bin/${muster##*/}"
    ln -s /dev/stderr "$root/var/log/nginx/error.log"
    echo 'No CA is needed.' >"$root/etc/ssl/certs/ca-certificates.crt"
    printf 'root:x:0:0::/:/none\nnobody:x:65534:65534::/:/none\n' >"$root/etc/passwd"
    printf 'root:x:0:\nnogroup:x:65534:\n' >"$root/etc/group"
    echo 'events {} http { server { listen 80; return 200 "Welcome to nginx!\n"; } }' >"$root/etc/nginx/nginx.conf"
    tar -c -C "$root" . | docker import --change 'STOPSIGNAL SIGQUIT' --change 'ENV PATH=/usr/bin:/bin' --change 'EXPOSE 80' \
        --change 'CMD ["nginx", "-g", "daemon off;"]' - nginx:stable
    # The script runs cargo and git, as the owner of the source tree.
    as_user "$SOURCE/dev/scripts/image.sh" --binary "$muster" --tag muster:latest
    as_user "$SOURCE/dev/scripts/image.sh" --binary "$muster" --base nginx:stable --tag muster:nginx
    for program in pause:latest nginx:stable muster:latest muster:nginx; do
        docker save $program | ctr --namespace k8s.io images import -
    done
}

start_control_plane() {
    local token
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >"$work/tokens"
    openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=kubernetes -addext subjectAltName=IP:127.0.0.1 \
        -keyout "$work/key.pem" -out "$work/certificate.pem" 2>/dev/null
    install -m 600 -o "$user" /dev/stdin "$KUBECONFIG" <<END
---
{apiVersion: v1, kind: Config, current-context: test, contexts: [{name: test, context: {cluster: test, user: admin}}],
 clusters: [{name: test, cluster: {server: "https://127.0.0.1:6443", certificate-authority: $work/certificate.pem}}],
 users: [{name: admin, user: {token: "$token"}}]}
END
    cat >"$work/admission.yaml" <<END
---
{apiVersion: apiserver.config.k8s.io/v1, kind: AdmissionConfiguration, plugins: [{name: PodSecurity, configuration:
  {apiVersion: pod-security.admission.config.k8s.io/v1, kind: PodSecurityConfiguration, defaults: {enforce: restricted, warn: restricted}}}]}
END
    # store.yaml puts each member on a node of its own, and this cluster has only one.
    cat >"$work/scheduler.yaml" <<END
---
{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, clientConnection: {kubeconfig: $KUBECONFIG},
 leaderElection: {leaderElect: false}, profiles: [{plugins: {multiPoint: {disabled: [{name: InterPodAffinity}]}}}]}
END
    start muster muster store --data-dir "$work/store" --listen-client-urls http://127.0.0.1:12379 \
        --advertise-client-urls http://127.0.0.1:12379
    start kube-apiserver kube-apiserver --etcd-servers http://127.0.0.1:12379 --advertise-address $NODE \
        --service-cluster-ip-range $SERVICES --token-auth-file "$work/tokens" --authorization-mode RBAC \
        --tls-cert-file "$work/certificate.pem" --tls-private-key-file "$work/key.pem" \
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$work/key.pem" \
        --service-account-signing-key-file "$work/key.pem" --admission-control-config-file "$work/admission.yaml" \
        --feature-gates ImageVolume=true
}

start_node() {
    await kube-apiserver kubectl get --raw /readyz
    start kube-controller-manager kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --service-account-private-key-file "$work/key.pem" --root-ca-file "$work/certificate.pem" --flex-volume-plugin-dir "$work/plugins"
    start kube-scheduler kube-scheduler --config "$work/scheduler.yaml" --secure-port 0
    # The gate KubeletInUserNamespace lets kubelet run without the right to change the kernel's settings.
    cat >"$work/kubelet.yaml" <<END
---
{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, address: $NODE,
 authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}, authorization: {mode: AlwaysAllow},
 cgroupsPerQOS: false, enforceNodeAllocatable: [], failSwapOn: false, evictionHard: {memory.available: 1Mi},
 imageGCHighThresholdPercent: 100, localStorageCapacityIsolation: false, volumePluginDir: $work/plugins,
 clusterDNS: [$NODE], clusterDomain: cluster.local, resolvConf: "", featureGates: {KubeletInUserNamespace: true, ImageVolume: true}}
END
    start kubelet kubelet --config "$work/kubelet.yaml" --kubeconfig "$KUBECONFIG" --root-dir "$work/kubelet" --node-ip $NODE
    # With these zeros, kube-proxy leaves the settings of connection tracking alone.
    start kube-proxy kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr $PODS --oom-score-adj 0 --conntrack-max-per-core 0 \
        --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
    printf '. {\nbind %s\nkubernetes cluster.local {\nkubeconfig %s test\n}\n}\n' $NODE "$KUBECONFIG" >"$work/Corefile"
    start coredns coredns -conf "$work/Corefile"
    add_volumes
    await kubelet kubectl wait --for condition=Ready node/node
    await kube-controller-manager kubectl get serviceaccount default
    await coredns getent hosts kubernetes.default.svc.cluster.local
}

add_volumes() {
    local number
    {
        echo '{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
            "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}'
        for ((number = 0; number < VOLUMES; number++)); do
            mkdir -p "$work/volumes/$number"
            cat <<END
{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "local-$number"}, "spec": {"storageClassName": "local",
 "capacity": {"storage": "8Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "$work/volumes/$number"}, "nodeAffinity":
 {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}}}
END
        done
    } | kubectl create --filename - >/dev/null
}

as_user() { setpriv --reuid "$user" --regid "$group" --init-groups "$@"; }

# inside FOLDER USER GROUP PATH COMMAND…: the first process of the namespaces. Its end kills all others.
inside() {
    [ $$ = 1 ] || fail "--inside is for the script's own use" "run dev/scripts/kubernetes.sh COMMAND"
    # The first process of a PID namespace ignores a signal without a handler.
    trap 'exit 130' INT TERM HUP
    work=$1 user=$2 group=$3 muster=$MUSTER
    mkdir "$work/bin"
    ln -s "$muster" "$work/bin/muster"
    install -d -o "$user" "$work/home"
    export PATH=$work/bin:$PROGRAMS:$ENGINE:$4:/usr/local/sbin:/usr/sbin:/sbin
    export KUBECONFIG=$work/kubeconfig KUBECACHEDIR=$work/home/kube DOCKER_CONFIG=$work/home/docker
    isolate_files
    isolate_kernel
    isolate_network
    start_control_plane
    start_engines
    chown "$user" /run/docker.sock
    build_images >"$work/images.log" 2>&1 &
    wait $! || { tail -n 20 "$work/images.log" >&2; fail "the images cannot be built" "see the end of the log above"; }
    start_node
    echo "kubernetes: $(kubelet --version) is ready after $SECONDS s; its logs are in $work" >&2
    MUSTER_TEST_CLUSTER=$NODE as_user "${@:5}"
}

case ${1-} in
    '') echo "usage: dev/scripts/kubernetes.sh COMMAND…" >&2; exit 2 ;;
    --inside) inside "${@:2}" ;;
    --enter) enter "${@:2}" ;;
    --outside) outside "${@:2}" ;;
    *)
        MUSTER=$(realpath --canonicalize-missing "${MUSTER:-${CARGO_TARGET_DIR:-$SOURCE/target}/debug/muster}")
        export MUSTER
        [ -x "$MUSTER" ] || fail "$MUSTER is missing" "\`cargo build -p muster\` builds it"
        [ -x "$PROGRAMS/kubelet" ] && [ -x "$ENGINE/containerd" ] ||
            fail "Kubernetes or containerd is missing in $CACHE" "\`dev/scripts/deps.sh kubernetes\` installs them"
        [ "$(stat --file-system --format %T "${TMPDIR:-/tmp}")" != overlayfs ] ||
            fail "${TMPDIR:-/tmp} is on an overlay, where containerd starts no container" "mount a volume there, or set TMPDIR"
        unset DOCKER_HOST DOCKER_CONTEXT MUSTER_TEST_ENGINE
        as_root=()
        [ "$(id -u)" = 0 ] || as_root=(sudo --non-interactive --preserve-env "HOME=$HOME")
        exec "${as_root[@]}" "$(realpath "$0")" --outside "$(id -u)" "$(id -g)" "$PATH" "$@"
        ;;
esac
