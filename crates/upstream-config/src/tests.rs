use clap::ArgAction;

use super::*;

const KUBELET: &str = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n";

fn translated(program: &str, flags: &str, config: &str) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, config).expect("written");
    let line = format!("{program} {}", flags.replace("FILE", &file.path().to_string_lossy()));
    let command =
        Command::new("test").arg(Arg::new("control-plane").long("control-plane").action(ArgAction::SetTrue));
    let words = translate(program, command, line.split(' ').map(Into::into).collect())
        .map_err(|error| format!("{error:#}"))?;
    Ok(words.join(" ".as_ref()).to_string_lossy()[program.len()..].trim().to_owned())
}

#[test]
fn a_kubelet_configuration_becomes_flags_and_the_command_line_wins() {
    let fields = "clusterDNS: [10.0.0.1]
evictionHard: {memory.available: 1Gi, nodefs.available: 5%}
healthzBindAddress: 127.0.0.1
imageMinimumGCAge: 0s
authentication: {anonymous: {enabled: false}, webhook: {cacheTTL: 0s}}
featureGates: {RotateKubeletServerCertificate: true}
registerWithTaints: [{key: gpu, effect: NoSchedule}]";
    let from_windows = format!("\u{feff}{KUBELET}{fields}").replace('\n', "\r\n");
    assert_eq!(
        translated("kubelet", "--config FILE --cluster-dns 10.0.0.2 -v 4", &from_windows).unwrap(),
        "--eviction-hard=memory.available<1Gi,nodefs.available<5% --healthz-bind-address=127.0.0.1:10248 \
         --register-with-taints=gpu=:NoSchedule --cluster-dns 10.0.0.2 --log-level=debug"
    );
    assert!(translated("kubelet", "--config=FILE", "max-pods: 5").unwrap().starts_with("--config=/"));
}

#[test]
fn the_status_report_frequency_defaults_to_the_files_update_frequency() {
    let of = |fields: &str| translated("kubelet", "--config=FILE", &format!("{KUBELET}{fields}")).unwrap();
    assert_eq!(
        of("cpuCFSQuota: false\nnodeStatusUpdateFrequency: 4s"),
        "--cpu-cfs-quota=false --node-status-update-frequency=4s --node-status-report-frequency=4s"
    );
    assert_eq!(
        of("nodeStatusReportFrequency: 1m\nnodeStatusUpdateFrequency: 4s"),
        "--node-status-report-frequency=1m --node-status-update-frequency=4s"
    );
    assert_eq!(of("nodeStatusUpdateFrequency: 10s"), "--node-status-update-frequency=10s");
    assert_eq!(of("nodeStatusReportFrequency: 0s\nnodeStatusUpdateFrequency: 0s"), "");
}

#[test]
fn a_security_setting_that_does_not_hold_is_refused() {
    for (program, flags, fields, message) in [
        ("kube-apiserver", "--allow-privileged=false", "", "Pod Security"),
        ("kube-apiserver", "--runtime-config batch/v1=false", "", "served APIs"),
        ("kube-apiserver", "--runtime-config=api/all=true,batch/v1=false", "", "config=batch/v1=false:"),
        ("kube-apiserver", "--runtime-config=metrics.k8s.io/v1beta1=false", "", "served APIs"),
        ("kube-apiserver", "--runtime-config=api/beta=false", "", "served APIs"),
        ("kube-apiserver", "--feature-gates=UserNamespacesSupport=false", "", "Always on"),
        ("kube-apiserver", "--feature-gates=ManifestBasedAdmissionControlConfig=true", "", "Not available"),
        ("kubelet", "--feature-gates=NodeSwap=false", "", "Always on"),
        ("kubelet", "--anonymous-auth", "", "accepted: false"),
        ("kubelet", "--feature-gates=UserNamespacesSupport=false", "", "Always on"),
        ("kubelet", "--feature-gates=UserNamespaces=false", "", "Unknown"),
        ("kubelet", "--config=FILE", "enableDebuggingHandlers: false", "Always on"),
        ("kubelet", "--config=FILE", "authorization: {mod: Webhook}", "unknown field \"authorization.mod\""),
        ("kubeadm init", "--config=FILE", "readOnlyPort: 10255", "no unauthenticated port"),
        ("kubeadm init", "--skip-phases=addon,bootstrap-token", "", "bootstrap-token"),
        ("kubeadm reset", "--dry-run", "", "Not implemented"),
        ("kube-proxy", "--config=FILE", "", "no document for kube-proxy"),
    ] {
        let error = translated(program, flags, &format!("{KUBELET}{fields}")).expect_err(flags);
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn runtime_config_may_enable_the_apis_that_are_served() {
    assert_eq!(translated("kube-apiserver", "--runtime-config=api/all=true,batch/v1=true", "").unwrap(), "");
    assert_eq!(translated("kube-apiserver", "--runtime-config=api/all,batch/v1", "").unwrap(), "");
}

#[test]
fn a_harmless_setting_that_does_not_hold_gets_a_warning() {
    let command = Command::default();
    for (flag, warnings) in [
        ("--runtime-config=resource.k8s.io/v1beta2=true,batch/v1beta1", 2),
        ("--runtime-config=resource.k8s.io/v1alpha3=false", 0),
        ("--feature-gates=WatchList=false,DRADeviceTaintRules=true", 2),
        ("--feature-gates=WatchList=true,AllAlpha=false,UserNamespacesSupport=true", 0),
        ("--watch-cache=false", 1),
    ] {
        let mut translator = Translator::new("kube-apiserver", &command);
        translator.command_line(&[flag.to_owned()]);
        assert!(translator.refused.is_empty() && translator.output.is_empty(), "{flag}");
        assert_eq!(translator.ignored.len(), warnings, "{flag}");
    }
}

#[test]
fn kubeadm_reads_the_documents_of_its_command() {
    let config = format!(
        "{KUBELET}maxPods: 200
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
apiServer: {{extraArgs: [{{name: a, value: 'x,y'}}, {{name: b, value: z}}]}}
dns: {{disabled: true}}
proxy: {{disabled: false}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
controlPlane: {{}}
discovery: {{tlsBootstrapToken: t, bootstrapToken: {{apiServerEndpoint: 'h:1', token: t}}}}"
    );
    assert_eq!(
        translated("kubeadm init", "--config=FILE --skip-phases=addon/kube-proxy", &config).unwrap(),
        "--kubelet-arg=max-pods=200 --kube-apiserver-arg=a=x,y --kube-apiserver-arg=b=z --disable=dns --disable=kube-proxy"
    );
    assert_eq!(
        translated("kubeadm join", "--config=FILE", &config).unwrap(),
        "h:1 --token=t --control-plane"
    );
}

#[test]
fn masquerading_and_conntrack_reach_kube_proxy_also_through_kubeadm() {
    let config = "apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
conntrack: {maxPerCore: 0, min: 500000, tcpBeLiberal: false, udpStreamTimeout: 3m0s, udpTimeout: null}
iptables: {masqueradeAll: true}
nftables: {masqueradeAll: false}";
    let flags = "--conntrack-max-per-core=0 --conntrack-min=500000 --conntrack-udp-timeout-stream=3m0s --masquerade-all=true";
    assert_eq!(translated("kube-proxy", "--config=FILE", config).unwrap(), flags);
    assert_eq!(
        translated("kubeadm init", "--config=FILE", config).unwrap(),
        flags.replace("--", "--kube-proxy-arg=")
    );
}

#[test]
fn an_empty_resolv_conf_is_not_the_default() {
    let of = |fields: &str| translated("kubelet", "--config=FILE", &format!("{KUBELET}{fields}")).unwrap();
    assert_eq!(of("resolvConf: ''"), "--resolv-conf=");
    assert_eq!(of("resolvConf: null"), "");
}

#[test]
fn a_healthz_port_of_zero_turns_the_endpoint_off() {
    for (flags, fields, expected) in [
        ("--healthz-port=0 --healthz-bind-address=127.0.0.1", "", ""),
        ("--healthz-bind-address 127.0.0.1:1 --max-pods=5 --healthz-port 0", "", "--max-pods=5"),
        ("--config=FILE --healthz-port=0", "healthzBindAddress: 127.0.0.1", ""),
        ("--config=FILE", "healthzBindAddress: 127.0.0.1\nhealthzPort: 0", ""),
        (
            "--config=FILE --healthz-bind-address=127.0.0.1:1",
            "healthzPort: 0",
            "--healthz-bind-address=127.0.0.1:1",
        ),
    ] {
        assert_eq!(translated("kubelet", flags, &format!("{KUBELET}{fields}")).unwrap(), expected, "{flags}");
    }
}
