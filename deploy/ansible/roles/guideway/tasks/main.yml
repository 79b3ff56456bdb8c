---
- name: Check the variables
  ansible.builtin.assert:
    that: "{{ item.that }}"
    fail_msg: "{{ item.message }}"
    quiet: true
  loop:
    - that: (guideway_package != '') != (guideway_repository != '')
      message: Set either guideway_package or guideway_repository.
    - that: (guideway_repository != '') == (guideway_repository_key != '') == (guideway_version != '')
      message: Set guideway_repository, guideway_repository_key and guideway_version together.
    - that: inventory_hostname in groups.get(guideway_group, [])
      message: This host is not in the inventory group that guideway_group names.
    - that: guideway_config.values() | reject('mapping') | list == []
      message: "guideway_config has sections with keys, such as {log: {level: debug}}."
  loop_control:
    label: "{{ item.that }}"

# Also asks the hosts that --limit leaves out. Otherwise a new host would form a second cluster.
- name: Find the members  # noqa: run-once[task]
  ansible.builtin.stat:
    path: /var/lib/guideway/identity.json
    get_checksum: false
  delegate_to: "{{ item }}"
  loop: "{{ groups[guideway_group] }}"
  run_once: true
  register: guideway_identities

- name: Note the members
  ansible.builtin.set_fact:
    guideway_members: "{{ guideway_identities.results | selectattr('stat.exists') | map(attribute='item') | list }}"

# Every host needs it: from ansible-core 2.19 on, delegate_to is evaluated also for a task that is skipped.
- name: Choose the member to join
  ansible.builtin.set_fact:
    guideway_inviter: "{{ (guideway_members + ansible_play_hosts)[0] }}"

- name: Check the first node
  ansible.builtin.assert:
    that: guideway_inviter != inventory_hostname or inventory_hostname in guideway_members or not guideway_witness | bool
    fail_msg: A witness cannot create the cluster. List another host first.
    quiet: true

- name: Prepare the package
  ansible.builtin.import_tasks: source.yml

# One node at a time, the members first. A failure ends the play, so that the other nodes keep their version and configuration.
- name: Converge the nodes
  any_errors_fatal: true
  block:
    - name: Converge a node
      ansible.builtin.include_tasks: node.yml
      loop: "{{ ansible_play_hosts | select('in', guideway_members) | list + ansible_play_hosts | reject('in', guideway_members) | list }}"
      loop_control:
        loop_var: guideway_node

- name: Configure the cluster
  ansible.builtin.import_tasks: cluster.yml
  when: inventory_hostname == ansible_play_hosts[0] and (inventory_hostname in guideway_members or not ansible_check_mode)
