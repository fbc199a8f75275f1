"""The counterparts of kubectl: a stock API server and nginx, next to Corten's API server."""

import json
import socket
import subprocess
from pathlib import Path

from cluster import Daemon, wait

TESTS = Path(__file__).resolve().parents[1]
CORTEN = "https://10.99.0.1:6441"
STOCK = "https://10.99.0.2:6442"
# Reverse proxies that forward to Corten over HTTP/1.1.
PREFIXED = "https://10.99.0.3:8001/clusters/lab"
HTTP2_FRONT = "https://10.99.0.3:8002"
ADMIN = {"client-certificate": "admin.crt", "client-key": "admin.key"}

NGINX = """
user root; daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off; client_body_temp_path nginx; proxy_temp_path nginx;
  ssl_certificate server.crt; ssl_certificate_key server.key;
  proxy_ssl_certificate admin.crt; proxy_ssl_certificate_key admin.key;
  proxy_http_version 1.1; proxy_buffering off;
  fastcgi_temp_path nginx; uwsgi_temp_path nginx; scgi_temp_path nginx;
  server { listen 8001 ssl; location /clusters/lab/ { proxy_pass CORTEN/; } }
  server { listen 8002 ssl; http2 on; location / { proxy_pass CORTEN; } }
}
"""


def conda(name, *specs):
    return Path(subprocess.check_output([TESTS / "conda-env", name, *specs], text=True).strip())


def stock_programs():
    return conda("kubernetes", "kubernetes-client=1.34.3", "kubernetes-server=1.34.3")


def start_stock(cluster, programs, *extra):
    cluster.controllers.append(Daemon(Path("etcd"), 2, ["--data-dir=etcd"]))
    flags = """--etcd-servers=http://127.0.0.1:2379 --advertise-address=10.99.0.2 --secure-port=6442
        --tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=ca.crt
        --service-account-signing-key-file=sa.key --service-account-key-file=sa.pub
        --allow-privileged
        --service-account-issuer=test --service-cluster-ip-range=10.96.0.0/16 --authorization-mode=RBAC
        --watch-cache=false --enable-priority-and-fairness=false"""
    cluster.servers[2] = Daemon(programs / "kube-apiserver", 2, [*flags.split(), *extra])
    cluster.wait_until_ready(2)


def start_nginx(cluster, programs):
    Path("nginx.conf").write_text(NGINX.replace("CORTEN", CORTEN))
    flags = ["-p", Path.cwd(), "-e", "stderr", "-c", Path.cwd() / "nginx.conf"]
    cluster.controllers.append(Daemon(programs / "nginx", 3, flags))

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("10.99.0.3", 8002)) == 0

    wait("nginx listens", is_listening)


def kubeconfig(name, server, user=ADMIN, namespace="default"):
    config = {
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": server, "certificate-authority": "ca.crt"}}],
        "users": [{"name": "u", "user": user}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u", "namespace": namespace}}],
    }
    path = Path(f"{name}.conf").resolve()
    path.write_text(json.dumps(config))
    return path
