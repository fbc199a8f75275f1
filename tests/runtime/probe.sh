#!/bin/sh
# Prints what a container's process sees as KEY=VALUE lines, then the signal that stops it.
echo "arguments=$*"
echo "id=$(id)"
echo "cwd=$(pwd) $(stat -c '%a %u:%g' .)"
echo "umask=$(umask)"
echo "hostname=$(hostname)"
[ $$ = 1 ] && echo "pid=1"
[ -t 1 ] && echo "terminal=yes"
(: > /dev/stdout) 2> /dev/null && echo "reopens-stdout=yes"
env | sed 's/^/env./'
sed -nE 's/^(Cap.*|NoNewPrivs|Seccomp|SigBlk|SigIgn|Groups):\s*/status.\1=/p' /proc/self/status
sed -E 's/^/limit./; s/  +/=/' /proc/self/limits
awk '{ print "mount." $5 "=" $6, $(NF - 2), ($0 ~ / shared:/), ($0 ~ / master:/) }' /proc/self/mountinfo
stat -c 'stat.%n=%F %a %u:%g' / /dev/* /etc/host* /etc/resolv.conf /data /data/* /new /mnt/* /mnt/*/* 2> /dev/null
echo "shm=$(stat -fc %b /dev/shm)"
cd /sys/fs/cgroup || exit
grep -sH . /etc/hosts /etc/hostname /etc/resolv.conf /proc/self/oom_score_adj /proc/self/uid_map \
  /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/net/ipv4/ping_group_range /proc/sys/kernel/shm_rmid_forced \
  cpu/cpu.shares cpu/cpu.cfs_*_us memory/memory.*limit_in_bytes pids/pids.max devices/devices.list \
  cpu.max cpu.weight memory.max memory.swap.max memory.oom.group pids.max | sed 's/^/file./; s/:/=/'
# A cgroup v1 hierarchy that any process mounts meanwhile, as systemd in a container does, appears with the path /.
sed '/^[1-9].*:\/$/d; s/^/cgroup=/' /proc/self/cgroup
for signal in 2 3 10 15 37; do
  # shellcheck disable=SC2064 # The number is expanded now.
  trap "echo signal=$signal; echo stopped; exit" "$signal"
done
sleep 1000 > /dev/null 2>&1 &
echo "done"
wait
