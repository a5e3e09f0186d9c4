# shellcheck shell=sh disable=SC2154
# The part of `run` that touches the machine itself: it makes and removes cgroups, and looks for changes.

# In each hierarchy, a child of the group that this script is in. So the limits of that group still hold.
cgroups=$(findmnt -rn -t cgroup,cgroup2 -o TARGET,FSTYPE,FS-OPTIONS | while read -r folder type options; do
    while IFS=: read -r _ controllers group; do
        case $type:$controllers:,$options, in
        cgroup2::* | cgroup:?*:*,"$controllers",*) echo "$folder${group%/}/moonclave-kubernetes-$$" ;;
        esac
    done </proc/self/cgroup
done)

make_cgroups() {
    for group in $cgroups; do
        mkdir "$group"
        for file in cpuset.cpus cpuset.mems; do # a new cpuset is empty
            [ ! -f "$group/$file" ] || cat "$group/../$file" >"$group/$file"
        done
    done
}

enter_cgroups() {
    for group in $cgroups; do echo 0 >"$group/cgroup.procs" || return; done
}

# The kernel does not remove a group until its last process has ended.
remove_cgroups() {
    for group in $cgroups; do
        for _ in $(seq 100); do
            [ -d "$group" ] || break
            find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.2
        done
    done
}

# Prints what must be the same before and after a run. A process that is left keeps its cgroup, and shows as that.
describe_machine() {
    # The kernel itself changes the first two settings. Reading the third makes it work.
    find /proc/sys /sys/module/*/parameters /sys/kernel/mm -type f -perm -600 \
        ! -name ns_last_pid ! -name perf_event_max_sample_rate ! -name stat_refresh -exec grep -s '' {} + | sort
    findmnt -rn -o TARGET,SOURCE,OPTIONS,PROPAGATION
    ip -brief address
    ip route
    LD_LIBRARY_PATH=$(echo "$cache"/debian/usr/lib/*-linux-gnu) "$cache/debian/usr/sbin/nft" --stateless list ruleset
    hostname
    ls -d $cgroups "$cache/scratch" /etc/cni /opt/cni /opt/containerd /run/containerd /var/lib/cni /var/lib/containerd \
        /var/lib/containers /var/lib/kubelet /var/log/pods 2>/dev/null || :
}
