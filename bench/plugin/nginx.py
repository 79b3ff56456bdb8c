"""nginx's stream module: `nginx` with its defaults, and `nginx-256k` with large buffers for bulk transfers."""

import os
import signal

from harness.processes import NOFILE, Run
from harness.proxy import Proxy, Spec

STREAM_MODULE = "/usr/lib/nginx/modules/ngx_stream_module.so"


class Nginx(Proxy):
    binary = "nginx"

    def __init__(self, name: str, buffer: str | None = None) -> None:
        self.name, self.buffer = name, buffer
        # Failover uses passive checks with the defaults: max_fails=1 fail_timeout=10s.
        self.can_reload = self.can_failover = not buffer
        self.modes = ("tcp", "tls") if buffer else ("tcp", "udp", "sni", "tls")

    def unavailable(self) -> str | None:
        if not os.path.exists(STREAM_MODULE):
            return f"{STREAM_MODULE} not found; install nginx and libnginx-mod-stream"
        return super().unavailable()

    def files(self, spec: Spec) -> dict[str, str]:
        lines = [
            f"load_module {STREAM_MODULE};",
            "daemon off;",
            f"worker_processes {spec.threads};",
            f"pid {spec.work}/nginx.pid;",
            f"error_log {spec.work}/error.log error;",
            "user root;",
            f"worker_rlimit_nofile {NOFILE};",
            "events { worker_connections 19000; multi_accept on; }",
            "stream {",
            "  access_log off;",
            "  tcp_nodelay on;",
            "  proxy_connect_timeout 3s;",
            "  proxy_timeout 300s;",
            "  proxy_half_close on;",
            *([] if spec.redispatch else ["  proxy_next_upstream off;"]),
            *([f"  proxy_buffer_size {self.buffer};"] if self.buffer else []),
        ]
        if spec.mode == "tls":
            lines += [f"  {key} {spec.work}/tls.pem;" for key in ("ssl_certificate", "ssl_certificate_key")]
            lines.append("  ssl_protocols TLSv1.2 TLSv1.3;")
        for i, route in enumerate(spec.routes):
            if route.sni:
                lines.append(f"  map $ssl_preread_server_name $n{i} {{")
                lines += [*(f"    {name} u{i}_{j};" for j, name in enumerate(route.sni)), "  }"]
                groups = {f"u{i}_{j}": backends for j, backends in enumerate(route.sni.values())}
                target = f"ssl_preread on; proxy_pass $n{i};"
            else:
                groups, target = {f"u{i}": route.backends}, f"proxy_pass u{i};"
            for group, backends in groups.items():
                servers = " ".join(f"server {backend};" for backend in backends)
                lines.append(f"  upstream {group} {{ zone {group} 64k; {servers} }}")
            option = {"udp": "udp", "tls": "ssl backlog=16384"}.get(spec.mode, "backlog=16384")
            lines.append(f"  server {{ listen {route.listen} {option} reuseport; {target} }}")
        return {"nginx.conf": "\n".join(lines) + "\n}\n", "tls.pem": spec.certificate()}

    def argv(self, spec: Spec) -> list[str]:
        return [self.binary, "-c", f"{spec.work}/nginx.conf", "-e", f"{spec.work}/error.log"]

    def reload(self, spec: Spec, run: Run) -> None:
        os.kill(run.pid, signal.SIGHUP)


PEERS = [Nginx("nginx"), Nginx("nginx-256k", buffer="256k")]
