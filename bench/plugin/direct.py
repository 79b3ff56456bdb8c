"""No proxy: clients connect to the backend. Shows the limit of the load generator on this machine."""

from harness.proxy import Proxy


class Direct(Proxy):
    name = "direct"
    direct = True


PEERS = [Direct()]
