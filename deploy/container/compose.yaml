# One node of a Guideway cluster. See docs/start/containers.md.
services:
  guideway:
    container_name: guideway
    image: localhost/guideway:0.8.0
    network_mode: host
    volumes: ["guideway:/guideway"]
    read_only: true
    cap_drop: [ALL]
    # Listeners below port 1024; floating addresses; ARP and NDP; kernel forwarding. A witness needs none: delete this line.
    cap_add: [NET_BIND_SERVICE, NET_ADMIN, NET_RAW, BPF]
    # Not no-new-privileges: under Docker the image's user gets these capabilities from the binary's file.
    security_opt: [seccomp=seccomp.json]
    healthcheck:
      test: [CMD, guideway, status]
      interval: 30s
      start_period: 1m
    # Must be longer than shutdown.deadline.
    stop_grace_period: 140s
    ulimits:
      nofile: {soft: 1048576, hard: 1048576}
    restart: unless-stopped

volumes:
  guideway:
    name: guideway
