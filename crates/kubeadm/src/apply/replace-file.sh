#!/bin/sh
# Replaces the file $1 by its staged copy, and restarts the daemons whose flags name it or its directory.
# If one does not become ready, the previous file returns. That is kept until then, also across an interruption;
# a dangling link stands for a file that did not exist.
file=$1 hidden=${1%/*}/.${1##*/}
previous=$hidden.kubeadm-previous
units=
for name in kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kube-dns; do
    if grep -qsF -e "=$file " -e "=$file\"" -e ":$file" -e "=${file%/*} " "/etc/systemd/system/$name.service"; then
        units="$units $name"
    fi
done

restart() {
    for unit in $units; do
        systemctl restart "$unit" || return 1
        tries=300
        while systemctl show --value --property=StatusText "$unit" | grep -q 'not ready yet'; do
            [ $((tries -= 1)) -gt 0 ] || return 1
            sleep 1
        done
        systemctl is-active --quiet "$unit" || return 1
    done
}

put_back() {
    if [ -e "$previous" ]; then mv -fT "$previous" "$file"; else rm "$file" "$previous"; fi
}

if [ ! -e "$previous" ] && [ ! -L "$previous" ]; then
    if [ -e "$file" ]; then ln "$file" "$previous"; else ln -s /nonexistent "$previous"; fi
fi
mv -fT "$hidden.kubeadm-new" "$file"
if restart; then
    rm -f "$previous"
    exit 0
fi
log=$(journalctl --no-pager --lines=10 --output=cat -u "$unit") failed=$unit
if put_back && restart; then
    outcome='the previous file is back'
else
    outcome='the previous file is back, but it is still down'
fi
printf '%s does not start with %s; %s. The end of its log:\n%s\n' "$failed" "$file" "$outcome" "$log" >&2
exit 1
