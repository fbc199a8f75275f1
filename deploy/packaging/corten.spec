# Packs the tree that deploy/package has staged in $STAGED, with the .deb's maintainer scripts.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w10.zstdio

Name: corten
Version: %{corten_version}
Release: 1
Summary: Kubernetes v1.36 with an embedded Raft store
License: Apache-2.0
Requires: systemd >= 247, containerd >= 1.6, (runc or crun or containerd.io)
Requires: nftables >= 1.0.2, iptables, conntrack-tools, iproute, kmod, util-linux, ca-certificates
Recommends: (containernetworking-plugins or kubernetes-cni or cni-plugins)
Suggests: restic
Conflicts: kubeadm, kubelet

%description
The control plane and the node daemons as systemd services, with kubeadm and
kubectl. Nothing is started until "kubeadm init" or "kubeadm join" is run.

%install
cp -a "$STAGED"/. %{buildroot}

%pre
[ "$1" = 1 ] || set -- upgrade
%include deploy/packaging/preinst

%post
set -- configure
%include deploy/packaging/postinst

%preun
[ "$1" != 0 ] || set -- remove
%include deploy/packaging/prerm

%files
%dir /etc/kubernetes
%dir /etc/kubernetes/manifests
/usr/bin/*
/usr/lib/corten
/usr/lib/systemd/system/*
/usr/libexec/corten
/usr/share/bash-completion/completions/*
/usr/share/corten
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/vendor-completions/*
%doc /usr/share/doc/corten
