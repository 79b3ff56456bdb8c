---
argument_specs:
  main:
    short_description: Run a Guideway cluster
    options:
      guideway_group:
        type: str
        description: The inventory group with all nodes of the cluster.
      guideway_name:
        type: str
        description: The node's name.
      guideway_address:
        type: str
        description: The IP address at which other nodes and API clients reach the node.
      guideway_config:
        type: dict
        description: Further keys of the configuration file, by section.
      guideway_package:
        type: str
        description: A Debian package on the controller.
      guideway_repository:
        type: str
        description: The URL of an apt repository that `make package` has built.
      guideway_repository_key:
        type: str
        description: The repository's public key on the controller, in ASCII armor.
      guideway_version:
        type: str
        description: The package version to install from the repository.
      guideway_manifests:
        type: list
        elements: str
        description: Manifest files on the controller.
      guideway_witness:
        type: bool
        description: Whether the host joins as a witness, which votes and serves no traffic.
      guideway_finalize:
        type: bool
        description: Whether to finalize an upgrade, which cannot be undone.
      guideway_accept_changes:
        type: bool
        description: Whether to finalize although that changes the behaviour of listeners or routes.
