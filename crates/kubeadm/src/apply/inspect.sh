#!/bin/sh
# Prints the state of a host as lines of NAME and base64. It changes nothing.
# The arguments are the paths of the files that the cluster file gives to this host.
fact() { printf '%s %s\n' "$1" "$(printf %s "$2" | base64 -w0)"; }
# An assignment ends the script if the file cannot be read.
copy() { [ ! -e "$2" ] || { text=$(cat "$2"); fact "$1" "$text"; }; }

# A command may have outlived its connection.
if [ -e /run/kubeadm.lock ] && ! flock -w 900 /run/kubeadm.lock true; then
    echo 'another kubeadm command is still running on this host' >&2
    exit 1
fi
copy boot /proc/sys/kernel/random/boot_id
fact machine "$(uname -m)"
fact time "$(date +%s)"
addresses=$(hostname -I)
fact addresses "$addresses"
[ ! -d /run/systemd/system ] || fact systemd yes
if command -v apt-get > /dev/null; then fact format deb; elif command -v dnf > /dev/null; then fact format rpm; fi
copy fstab /etc/fstab

units=/etc/systemd/system
for name in kubelet kube-apiserver kube-controller-manager kube-proxy; do
    copy "units/$name.service" "$units/$name.service"
done
for name in host.json journal.json network.json extra-args.json installing.json reconfiguring.json rebuilding; do
    copy "configuration/$name" "/etc/kubernetes/$name"
done
programs=/usr/lib/corten pki=/etc/kubernetes/pki
if [ -e $units/kubelet.service ]; then
    programs=$(sed -n 's|^ExecStart=\(/.*\)/kubelet .*|\1|p' $units/kubelet.service)
    pki=$(sed -n 's|.*--client-ca-file=\(.*\)/ca.crt.*|\1|p' $units/kubelet.service)
fi
if [ -e "$programs/kubeadm" ]; then
    fact version "$("$programs/kubeadm" --version)"
    [ ! -e "$(dirname "$(readlink -e "$programs/kubeadm")")/.corten-previous" ] || fact previous yes
fi
if [ -e $units/kube-apiserver.service ] &&
    ! "$programs/kubectl" --kubeconfig=/etc/kubernetes/super-admin.conf --request-timeout=5s get --raw /readyz > /dev/null 2>&1; then
    fact unready yes
fi
copy ca "$pki/ca.crt"
copy certificate "$pki/apiserver.crt"
for path in /var/lib/corten/store/raft /etc/kubernetes/kubelet.conf /etc/kubernetes/pki/sa.key /var/lib/kubelet/pki; do
    [ ! -e $path ] || fact leftover $path
done
[ ! -e /etc/kubernetes/addons/traefik.yaml ] || fact ingress yes
[ ! -e /etc/kubernetes/backup-passphrase ] ||
    fact passphrase "$(tr -d '\r\n' < /etc/kubernetes/backup-passphrase | sha256sum | cut -c1-64)"
for path; do
    # Its daemons have not been restarted with it.
    previous=${path%/*}/.${path##*/}.kubeadm-previous
    if [ -e "$previous" ] || [ -L "$previous" ]; then
        fact "file$path" unfinished
    elif [ -e "$path" ]; then
        fact "file$path" "$(sha256sum < "$path" | cut -c1-64) $(stat -L -c %a "$path")"
    fi
done
