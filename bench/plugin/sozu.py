"""sozu. SOZU names the binary; by default it is the one that bench/run.sh builds."""

import os
import subprocess

from harness.processes import BUILD, Run
from harness.proxy import Proxy, Spec


class Sozu(Proxy):
    name = "sozu"
    binary = os.environ.get("SOZU", str(BUILD / "bin/sozu"))
    can_reload = True
    can_failover = True
    can_disable_redispatch = False

    def files(self, spec: Spec) -> dict[str, str]:
        lines = [
            f'command_socket = "{spec.work}/sozu.sock"',
            f'saved_state = "{spec.work}/state"',
            f'pid_file_path = "{spec.work}/sozu.pid"',
            'log_level = "error"',
            'log_target = "stdout"',
            f"worker_count = {spec.threads}",
            f"max_connections = {spec.maxconn}",
            "worker_automatic_restart = false",
            "activate_listeners = true",
            "command_buffer_size = 65536",
            "buffer_size = 16393",
            "max_buffers = 40000",
            "min_buffers = 1",
        ]
        protocol = "udp" if spec.mode == "udp" else "tcp"
        for route in spec.routes:
            lines += ["[[listeners]]", f'protocol = "{protocol}"', f'address = "{route.listen}"']
        lines.append("[clusters]")
        for i, route in enumerate(spec.routes):
            for j, (name, backends) in enumerate((route.sni or {"": route.backends}).items()):
                hostname = f', hostname = "{name}"' if name else ""
                lines += [
                    f"[clusters.c{i}_{j}]",
                    'protocol = "tcp"',
                    'load_balancing = "ROUND_ROBIN"',
                    f'frontends = [{{ address = "{route.listen}"{hostname} }}]',
                    "backends = [" + ", ".join(f'{{ address = "{backend}" }}' for backend in backends) + "]",
                ]
                if spec.mode == "udp":
                    lines.append('udp = { affinity_key = "SOURCE_IP_PORT" }')
                if health := spec.health:
                    interval = max(1, health["inter_ms"] // 1000)
                    lines.append(
                        f'health_check = {{ uri = "/", mode = "TCP", interval = {interval}, timeout = 1, '
                        f"healthy_threshold = {health['rise']}, unhealthy_threshold = {health['fall']} }}"
                    )
        return {"sozu.toml": "\n".join(lines) + "\n"}

    def argv(self, spec: Spec) -> list[str]:
        return [self.binary, "-c", f"{spec.work}/sozu.toml", "start"]

    def control(self, spec: Spec, command: str) -> None:
        """Sends one command over sozu's socket."""
        argv = [self.binary, "-c", f"{spec.work}/sozu.toml", *command.split()]
        subprocess.run(argv, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, timeout=10)

    def reload(self, spec: Spec, run: Run) -> None:
        route, cluster = spec.routes[-1], f"c{len(spec.routes) - 1}"
        self.control(spec, f"listener tcp add --address {route.listen}")
        self.control(spec, f"listener tcp activate --address {route.listen}")
        self.control(spec, f"cluster add --id {cluster} --load-balancing-policy round_robin")
        self.control(spec, f"backend add --id {cluster} --backend-id {cluster}-0 --address {route.backends[0]}")
        self.control(spec, f"frontend tcp add --id {cluster} --address {route.listen}")

    def add_backend(self, spec: Spec, run: Run, address: str) -> None:
        self.control(spec, f"backend add --id c0_0 --backend-id d{address} --address {address}")


PEERS = [Sozu()]
