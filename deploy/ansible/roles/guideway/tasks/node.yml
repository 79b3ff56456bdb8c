---
- name: Converge {{ guideway_node }}
  when: inventory_hostname == guideway_node
  block:
    # The package upgrades a running node in place. A dry run cannot look at a package that it has not fetched.
    - name: Install the package on {{ guideway_node }}
      ansible.builtin.apt:
        deb: "{{ '/var/cache/guideway.deb' if guideway_package else omit }}"
        name: "{{ 'guideway=' ~ guideway_version if guideway_repository else omit }}"
        allow_downgrade: true
        # For a file, ansible-core 2.19 takes the commas of Recommends for parts of the names.
        install_recommends: "{{ true if guideway_repository else omit }}"
      when: not (ansible_check_mode and (guideway_copied is changed or guideway_added is changed))

    - name: Create the configuration directory
      ansible.builtin.file:
        path: /etc/guideway
        state: directory
        mode: "0755"

    - name: Look for an audit log in the data directory, which stays there
      ansible.builtin.stat:
        path: /var/lib/guideway/audit.log
        get_checksum: false
      register: guideway_old_audit_log

    - name: Write the configuration file
      ansible.builtin.template:
        src: guideway.toml.j2
        dest: /etc/guideway/guideway.toml
        mode: "0644"
        backup: true
        validate: guideway check-config --config %s
      register: guideway_configured

    - name: Make the node a member
      ansible.builtin.import_tasks: membership.yml
      when: inventory_hostname not in guideway_members and not ansible_check_mode

    - name: Start the node
      ansible.builtin.systemd:
        name: guideway
        enabled: true
        state: started
      when: inventory_hostname in guideway_members or not ansible_check_mode

    - name: Reload the node
      ansible.builtin.import_tasks: reload.yml
      when: guideway_configured is changed and inventory_hostname in guideway_members and not ansible_check_mode

    - name: Wait until the node is a live voter
      ansible.builtin.command: guideway status --output json
      register: guideway_status
      changed_when: false
      retries: 60
      delay: 2
      until: >-
        guideway_status.rc == 0 and (guideway_status.stdout | from_json).nodes | selectattr('name', 'eq', guideway_name)
        | selectattr('live') | selectattr('role', 'in', ['leader', 'follower']) | list != []
      when: not ansible_check_mode
