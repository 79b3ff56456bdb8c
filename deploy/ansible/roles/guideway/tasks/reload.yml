---
- name: Apply the configuration file in place
  ansible.builtin.command: guideway upgrade
  register: guideway_reloaded
  changed_when: true
  failed_when: false

# The old process still serves, and must be able to start again.
- name: Restore the previous configuration file
  ansible.builtin.copy:
    src: "{{ guideway_configured.backup_file }}"
    dest: /etc/guideway/guideway.toml
    remote_src: true
    mode: "0644"
  when: guideway_reloaded.rc != 0 and 'backup_file' in guideway_configured

- name: Report the refused configuration
  ansible.builtin.fail:
    msg: "{{ guideway_reloaded.stderr }}"
  when: guideway_reloaded.rc != 0
