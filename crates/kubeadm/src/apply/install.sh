#!/bin/sh
# Installs Corten's package 0.deb or 0.rpm of the current directory. Further numbers are its dependencies.
# needrestart would restart the daemons before kubeadm has taken a backup.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1

get() {
    apt-get install --yes --no-remove --reinstall --allow-downgrades -o DPkg::Lock::Timeout=300 "$@" ./0.deb
}

install_all() {
    if [ -e 0.rpm ]; then
        dnf install --assumeyes ./*.rpm && rpm --upgrade --force 0.rpm
    elif [ -e 1.deb ]; then
        dpkg --install --refuse-downgrade --skip-same-version --force-confold ./[1-9]*.deb && get --no-install-recommends
    else
        dpkg --configure --pending
        get || { apt-get update && get; } || get --no-install-recommends
    fi
}

# The output goes to a file, so that a lost connection does not interrupt the package manager.
if ! install_all > log 2>&1 < /dev/null 9>&-; then
    tail -n 20 log >&2
    exit 1
fi
