"""The guests' LAN: DHCP, DNS, a private registry and a web server. It has no route to pods, and none out."""

import base64
import hashlib
import http.server
import json
import signal
import ssl
import subprocess
import threading
import urllib.request

from commands import run, wait

ROUTER = "10.77.0.1"
REGISTRY = "registry.lan:5000"
USER, PASSWORD = "tester", "open sesame"
MTU = 1400
IMAGES = {
    "postgres": {"User": "postgres", "StopSignal": "SIGINT"},
    "redis": {"User": "redis", "Entrypoint": ["redis-server"]},
    "nginx": {"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT"},
}


class ClientAddress(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.client_address[0].encode())

    def log_message(self, *_):
        pass


def get(url):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as response:
        return response.read().decode().strip()


class Lan:
    def __init__(self, work, cache):
        assert not run("ip route"), "run this through tests/hosts, in a network namespace of its own"
        self.work, self.leases = work, {}
        run(f"ip link set lo up && ip link add lan address 52:54:00:00:01:00 mtu {MTU} type bridge")
        run(f"ip address add {ROUTER}/24 dev lan && ip link set lan up")
        (work / "leases").touch()
        self.dhcp = self.start(
            "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --leasefile-ro --no-ping "
            f"--interface=lan --dhcp-authoritative --dhcp-range=10.77.0.0,static --dhcp-option=option:mtu,{MTU} "
            f"--dhcp-hostsfile={work}/leases --host-record=registry.lan,outside.lan,{ROUTER}"
        )
        server = http.server.ThreadingHTTPServer((ROUTER, 80), ClientAddress)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.start_registry()
        self.push_images((cache / "applications.tar").read_bytes())

    def start(self, command):
        with open(self.work / "lan.log", "ab") as log:
            return subprocess.Popen(command.split(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.work)

    def lease(self, mac, address):
        self.leases[mac] = address
        (self.work / "leases").write_text("".join(f"{mac},{address}\n" for mac, address in self.leases.items()))
        self.dhcp.send_signal(signal.SIGHUP)

    def start_registry(self):
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        run(
            f"cd {self.work} && {new} -subj /CN=lan -keyout ca.key -out ca.crt && "
            f"{new} -subj /CN=registry.lan -CA ca.crt -CAkey ca.key -keyout registry.key -out registry.crt "
            f"-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:registry.lan,IP:{ROUTER} && "
            f"htpasswd -Bbc htpasswd {USER} '{PASSWORD}'"
        )
        configuration = {
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": str(self.work / "registry")}},
            "http": {"addr": f"{ROUTER}:5000", "tls": {"certificate": "registry.crt", "key": "registry.key"}},
            "auth": {"htpasswd": {"realm": "lan", "path": "htpasswd"}},
        }
        (self.work / "registry.yaml").write_text(json.dumps(configuration))
        self.start("docker-registry serve registry.yaml")
        wait("the registry answers", lambda: self.request("GET", ""))

    def request(self, method, url, body=None, media_type="application/octet-stream"):
        credentials = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        headers = {"Authorization": f"Basic {credentials}", "Content-Type": media_type}
        url = url if url.startswith("https:") else f"https://{ROUTER}:5000/v2/{url}"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.work / "ca.crt")
        tls = urllib.request.HTTPSHandler(context=context)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        with opener.open(urllib.request.Request(url, body, headers, method=method)) as response:
            return response.headers

    def push_blob(self, name, media_type, content):
        digest = "sha256:" + hashlib.sha256(content).hexdigest()
        self.request("PUT", self.request("POST", f"{name}/blobs/uploads/")["Location"] + f"&digest={digest}", content)
        return {"mediaType": f"application/vnd.oci.image.{media_type}", "digest": digest, "size": len(content)}

    def push_images(self, layer):
        """The images share one layer of Debian's packages, and differ in their configuration."""
        compressed = subprocess.run(["gzip", "-1"], input=layer, capture_output=True, check=True).stdout
        rootfs = {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(layer).hexdigest()]}
        media_type = "application/vnd.oci.image.manifest.v1+json"
        for name, settings in IMAGES.items():
            settings = {"Env": ["PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin"], **settings}
            config = {"architecture": "amd64", "os": "linux", "config": settings, "rootfs": rootfs}
            manifest = {
                "schemaVersion": 2,
                "mediaType": media_type,
                "config": self.push_blob(name, "config.v1+json", json.dumps(config).encode()),
                "layers": [self.push_blob(name, "layer.v1.tar+gzip", compressed)],
            }
            self.request("PUT", f"{name}/manifests/1", json.dumps(manifest).encode(), media_type)
