apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration:
  criSocket: unix:///run/containerd/containerd.sock
  taints: []
  kubeletExtraArgs:
    - {name: node-ip, value: 10.211.0.1}
    - {name: node-labels, value: rack=a}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.36.0
networking: {podSubnet: 10.32.0.0/16}
apiServer:
  extraArgs:
    - {name: tls-min-version, value: VersionTLS13}
    - {name: profiling, value: "false"}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
maxPods: 150
seccompDefault: true
containerLogMaxSize: 20Mi
evictionHard: {memory.available: 200Mi, nodefs.available: 1%}
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: nftables
