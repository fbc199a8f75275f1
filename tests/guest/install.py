"""A new cluster from the package, and what its application must survive."""

import json

from harness.guest import wait
from harness.lan import MTU

VXLAN_OVERHEAD = 50


def install_package(guest):
    guest.mount_media()
    return guest.run("apt-get install --yes /mnt/corten.deb")


def init(cluster):
    host = cluster.first
    host.boot()
    assert "br_netfilter" not in host.run("lsmod") and host.run("aa-enabled") == "Yes"
    install_package(host)
    output = host.run("kubeadm init")
    print(output)
    assert "WARNING" not in output
    assert " Ready " in host.run("kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes")
    cluster.copy_kubeconfig()


def application(cluster):
    cluster.deploy()
    cluster.wait_for_rollout()
    cluster.check_application()
    assert cluster.kubectl("exec postgres-0 -- id -un") == "postgres"


def host_settings(cluster):
    host = cluster.first
    seen = cluster.in_web("cat /sys/class/net/eth0/mtu /proc/1/attr/current").splitlines()
    assert seen == [str(MTU - VXLAN_OVERHEAD), "corten-default (enforce)"], seen
    sysctls = host.run("sysctl -n vm.overcommit_memory kernel.panic net.netfilter.nf_conntrack_max").split()
    assert sysctls == ["1", "10", "131072"], sysctls
    users = host.run("ps -o uid= -C kube-dns,kube-scheduler,kube-controller").split()
    assert len(set(users) - {"0"}) == 3, users
    assert "/secrets" in host.run("grep -m1 /secrets /var/log/kubernetes/audit.log")
    assert host.run("grep -rlF 'served by nginx' /var/lib/corten/store")
    assert not host.run("grep -rlF -e never-in-plain -e bmV2ZXItaW4tcGxh /var/lib/corten/store || true")


def limits(cluster):
    host = cluster.first
    cgroup = "/sys/fs/cgroup" + host.run("cut -d: -f3 /proc/$(pidof redis-server)/cgroup")
    assert "/kubepods.slice/" in cgroup and cgroup.endswith(".scope"), cgroup
    patch = {"spec": {"containers": [{"name": "redis", "resources": {"limits": {"memory": "192Mi"}}}]}}
    pod = cluster.kubectl("get pods -l app=redis -o name")
    cluster.kubectl(f"patch {pod} --subresource=resize -p '{json.dumps(patch)}'")
    wait("the resize is applied", lambda: host.run(f"cat {cgroup}/memory.max") == str(192 << 20), seconds=60)
    found = host.run(f"systemctl daemon-reload; cat {cgroup}/{{.,..}}/{{memory,cpu}}.max").splitlines()
    assert found == [str(192 << 20), "50000 100000"] * 2, found
    reason = cluster.run_pod("hog", "sleep 3; exec tail /dev/zero", resources={"limits": {"memory": "32Mi"}})
    assert reason == "OOMKilled", reason


def top(cluster):
    def mebibytes(what, column):
        return int(wait("metrics", lambda: cluster.kubectl(f"top {what} --no-headers")).split()[column][:-2])

    node = mebibytes(f"node {cluster.first.name}", 3)
    meminfo = dict(line.split()[:2] for line in cluster.first.run("cat /proc/meminfo").splitlines())
    working_set = sum(int(meminfo[f"{name}:"]) for name in ("Active(anon)", "Inactive(anon)", "Active(file)")) >> 10
    assert 0.75 < node / working_set < 1.25, (node, working_set)
    assert 1 <= mebibytes("pod -l app=redis", 2) < 64


def network_policy(cluster):
    selector = {"matchLabels": {"app": "redis"}}
    cluster.apply("networking.k8s.io/v1", "NetworkPolicy", "deny", spec={"podSelector": selector})
    address = cluster.get("pods -l app=redis")["items"][0]["status"]["podIP"]
    ping = f"redis-cli -t 3 -h {address} ping || echo blocked"
    wait("the policy is enforced within the node", lambda: cluster.in_web(ping) == "blocked", seconds=60)
    cluster.kubectl("delete networkpolicy deny")
    wait("the policy is lifted", lambda: cluster.in_web(ping) == "PONG", seconds=60)


def volume_cleanup(cluster):
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    cluster.apply("v1", "PersistentVolumeClaim", "scratch", spec=claim)
    volumes = {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "scratch"}}]}
    mounts = [{"name": "v", "mountPath": "/v"}]
    assert cluster.run_pod("writer", "touch /v/scratch-file", volumes, volumeMounts=mounts) == "Completed"
    find = "find /var/lib/corten/local-path -maxdepth 2 -name scratch-file"
    assert cluster.first.run(find)
    cluster.kubectl("delete pvc scratch")
    wait("the PersistentVolume is deleted", lambda: len(cluster.get("pv")["items"]) == 1, seconds=120)
    cluster.kubectl("trash empty --all --all-namespaces --yes")
    assert not cluster.first.run("find /var/lib/corten/local-path -name scratch-file")


def rolling_update(cluster):
    before = cluster.containers()
    cluster.kubectl("rollout restart statefulset/postgres deployment/redis deployment/web")
    cluster.wait_for_rollout()
    wait("the old pods are gone", lambda: len(cluster.get("pods")["items"]) == 3)
    assert not any(container in before for container in cluster.containers())
    cluster.check_application()


def firewall(cluster):
    cluster.first.run("ufw allow 22,6443/tcp; ufw --force enable")
    assert "-P FORWARD DROP" in cluster.first.run("iptables -S FORWARD")
    cluster.check_application()
    # As the manual says for a cluster of several hosts.
    cluster.first.run("ufw allow from 10.77.0.0/24; ufw allow from 10.244.0.0/16")


def reboot_with_a_new_lease(cluster):
    cluster.first.shut_down()
    cluster.first.lease("10.77.0.101")
    cluster.first.boot()
    cluster.copy_kubeconfig()
    cluster.check_application()


def power_cut(cluster):
    cluster.kubectl("create configmap before-the-cut")
    cluster.check_rows()
    cluster.first.cut_power()
    cluster.first.boot()
    cluster.check_application()
    assert cluster.get("configmap before-the-cut")


def join(cluster):
    second = cluster.second
    second.boot()
    second.run("echo another > /usr/bin/kubectl")
    assert "corten-kubectl" in install_package(second)
    assert second.run("cat /usr/bin/kubectl") == "another"
    cluster.trust_registry(second)
    second.run(cluster.first.run("kubeadm token create --print-join-command"))
    assert cluster.run_pod("across", "redis-cli -h redis ping", {"nodeName": second.name}) == "Completed"


def drain(cluster):
    cluster.kubectl(f"drain {cluster.first.name} --timeout=300s")
    slices = "find /sys/fs/cgroup/kubepods.slice -name '*-pod*'"
    wait("the pods' cgroups are gone", lambda: not cluster.first.run(slices), seconds=60)
    cluster.kubectl(f"uncordon {cluster.first.name}")
    cluster.wait_for_rollout()
    assert cluster.get("pods -l app=web")["items"][0]["spec"]["nodeName"] == cluster.second.name
    cluster.check_application()


def new_leases_while_running(cluster):
    for guest, address in ((cluster.first, "10.77.0.111"), (cluster.second, "10.77.0.112")):
        guest.lan.lease(guest.mac, address)
        guest.run("(sleep 1; networkctl reconfigure $(cd /sys/class/net; echo en*)) &> /dev/null &")
        guest.lease(address)
    wait("admin.conf follows", lambda: cluster.first.run(f"grep {cluster.first.address} /etc/kubernetes/admin.conf"))
    cluster.copy_kubeconfig()
    reconfigure = f"kubeadm reconfigure --api-server={cluster.first.address}:6443"
    wait("the worker uses the new address", lambda: cluster.second.run(reconfigure))
    cluster.check_application()


def reset(cluster):
    host = cluster.first
    host.run("kubeadm backup")
    output = host.run("kubeadm reset --force")
    print(output)
    assert "backups: /var/lib/corten/backups" in output and "Volumes: /var/lib/corten/local-path" in output
    host.run("ls /var/lib/corten/backups/*.backup /var/lib/corten/local-path/*/db/PG_VERSION")
    assert "a passphrase of backups" in output
    host.run("rm /etc/kubernetes/backup-passphrase && rmdir --ignore-fail-on-non-empty /etc/kubernetes")
    left = host.run(
        "(ps -eo comm=; nft list ruleset; ls /sys/fs/cgroup; ls /var/lib/corten; cat /proc/mounts) | "
        "grep -iE 'kube|corten|postgres|shim|^store' || true"
    )
    assert not left, left
    host.run("dpkg --remove corten; test ! -L /usr/bin/kubectl; test ! -e /etc/kubernetes")
    host.cut_power()


def boot_without_api_server(cluster):
    cluster.second.cut_power()
    cluster.second.boot()
    assert not cluster.second.run("systemctl list-jobs --no-legend")


STEPS = [
    init,
    application,
    host_settings,
    limits,
    top,
    network_policy,
    volume_cleanup,
    rolling_update,
    firewall,
    reboot_with_a_new_lease,
    power_cut,
    join,
    drain,
    new_leases_while_running,
    reset,
    boot_without_api_server,
]
