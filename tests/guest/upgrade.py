"""A cluster of release 0.1, with the application on it, is upgraded to the package."""

from harness.guest import wait
from install import install_package, rolling_update


def previous_release(cluster):
    host = cluster.first
    host.boot()
    host.mount_media()
    # That release needs by hand: CNI plugins, the module, a StorageClass, and a volume that PostgreSQL can write to.
    host.run("cp -rT /mnt/cni /usr/lib/cni")
    host.run("cp /mnt/previous/* /usr/local/bin; modprobe br_netfilter; kubeadm init --cert-dir=/etc/keys")
    cluster.copy_kubeconfig()
    provisioner = {"provisioner": "corten.dev/local-path", "volumeBindingMode": "WaitForFirstConsumer"}
    cluster.apply("storage.k8s.io/v1", "StorageClass", "own", **provisioner)
    cluster.kubectl("annotate storageclass own storageclass.kubernetes.io/is-default-class=true")
    wait("the default ServiceAccount exists", lambda: cluster.get("serviceaccount default"))
    cluster.deploy()
    wait("the volume exists", lambda: host.run("chmod -v 777 /var/lib/corten/local-path/*"))
    cluster.wait_for_rollout()
    cluster.check_rows()


def upgrade(cluster):
    before = cluster.containers()
    assert "kubeadm upgrade apply" in install_package(cluster.first)
    print(cluster.first.run("/usr/bin/kubeadm upgrade apply"))
    cluster.check_rows()
    assert cluster.containers() == before, "pods were restarted"
    assert cluster.first.run("readlink /proc/$(pidof kubelet)/exe") == "/usr/lib/corten/kubelet"
    assert "kubeadm:node-proxier" not in cluster.kubectl("get clusterrolebindings -o name")


def defaults_are_kept(cluster):
    assert cluster.kubectl("get storageclasses -o name") == "storageclass.storage.k8s.io/own"
    assert not cluster.get("service web")["status"]["loadBalancer"]
    unit = cluster.first.run("systemctl cat kube-apiserver")
    assert "/etc/keys/ca.crt" in unit and "--encryption" not in unit and "--audit" not in unit
    cluster.first.run("kubeadm reconfigure --enable=servicelb")
    cluster.check_application()


def reboot(cluster):
    cluster.first.shut_down()
    cluster.first.boot()
    cluster.check_application()
    assert "/kubepods.slice/" in cluster.first.run("cat /proc/$(pidof redis-server)/cgroup")


STEPS = [previous_release, upgrade, defaults_are_kept, rolling_update, reboot]
