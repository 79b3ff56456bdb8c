---
# docs/start/ansible.md describes these.
guideway_group: guideway
guideway_name: "{{ inventory_hostname_short }}"
guideway_address: "{{ ansible_facts.default_ipv4.address }}"
guideway_config: {}
guideway_package: ""
guideway_repository: ""
guideway_repository_key: ""
guideway_version: ""
guideway_manifests: []
guideway_finalize: false
guideway_accept_changes: false
guideway_witness: false
