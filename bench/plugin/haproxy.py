"""HAProxy: `haproxy` with its defaults, and `haproxy-splice` with forced splicing for bulk transfers."""

import os
import signal
import socket

from harness.processes import Run
from harness.proxy import Proxy, Spec


class HAProxy(Proxy):
    binary = "haproxy"

    def __init__(self, name: str, splice: bool) -> None:
        self.name, self.splice = name, splice
        self.modes = ("tcp", "sni") if splice else ("tcp", "sni", "tls")
        # These two figures do not depend on splicing.
        self.can_reload = self.can_failover = not splice

    def files(self, spec: Spec) -> dict[str, str]:
        lines = [
            "global",
            *(["  maxpipes 64", "  tune.pipesize 1048576"] if self.splice else []),
            f"  nbthread {spec.threads}",
            f"  maxconn {spec.maxconn}",
            f"  stats socket {spec.work}/ctl.sock mode 600 level admin expose-fd listeners",
            "defaults",
            "  mode tcp",
            "  timeout connect 3s",
            "  timeout client 300s",
            "  timeout server 300s",
            f"  maxconn {spec.maxconn}",
            "  retries 3",
            "  option redispatch 1" if spec.redispatch else "  no option redispatch",
            # `option splice-auto` makes no splice() call under this load.
            *(["  option splice-request", "  option splice-response"] if self.splice else []),
        ]
        check = " check inter {inter_ms}ms fall {fall} rise {rise}".format(**spec.health) if spec.health else ""
        tls = f" ssl crt {spec.work}/tls.pem" if spec.mode == "tls" else ""
        for i, route in enumerate(spec.routes):
            lines += [f"frontend f{i}", f"  bind {route.listen} backlog 16384{tls}"]
            if route.sni:
                lines += ["  tcp-request inspect-delay 5s", "  tcp-request content accept if { req.ssl_hello_type 1 }"]
                lines += [f"  use_backend b{i}_{j} if {{ req.ssl_sni -i {name} }}" for j, name in enumerate(route.sni)]
                groups = {f"b{i}_{j}": backends for j, backends in enumerate(route.sni.values())}
            else:
                lines.append(f"  default_backend b{i}")
                groups = {f"b{i}": route.backends}
            for group, backends in groups.items():
                lines += [f"backend {group}", "  balance roundrobin"]
                lines += [f"  server s{k} {backend}{check}" for k, backend in enumerate(backends)]
        return {"haproxy.cfg": "\n".join(lines) + "\n", "tls.pem": spec.certificate()}

    def argv(self, spec: Spec) -> list[str]:
        return [self.binary, "-W", "-db", "-f", f"{spec.work}/haproxy.cfg"]

    def reload(self, spec: Spec, run: Run) -> None:
        os.kill(run.pid, signal.SIGUSR2)

    def add_backend(self, spec: Spec, run: Run, address: str) -> None:
        for command in (f"experimental-mode on; add server b0/added {address}", "enable server b0/added"):
            with socket.socket(socket.AF_UNIX) as control:
                control.connect(f"{spec.work}/ctl.sock")
                control.sendall(command.encode() + b"\n")
                response = control.recv(4096).decode()
            if "error" in response.lower() or "unknown" in response.lower():
                raise RuntimeError(response)


PEERS = [HAProxy("haproxy", splice=False), HAProxy("haproxy-splice", splice=True)]
