---
- name: Finalize the upgrade
  ansible.builtin.command: guideway cluster finalize {{ '--accept-changes' if guideway_accept_changes | bool else '' }}
  register: guideway_finalized
  changed_when: "'nothing to finalize' not in guideway_finalized.stdout"
  when: guideway_finalize | bool

# Manifests may hold Secrets, so they are not stored on the node, and the task's arguments are not logged.
- name: Apply the manifests
  ansible.builtin.command:
    cmd: guideway apply --filename - {{ '--dry-run' if ansible_check_mode else '--rollback-on-failure' }}
    stdin: "{{ query('ansible.builtin.file', *guideway_manifests) | join(separator) }}"
  vars:
    separator: "\n---\n"
  check_mode: false
  no_log: true
  register: guideway_applied
  changed_when: guideway_applied.stdout is search(' (created|configured)( |$)', multiline=true)
  failed_when: false
  when: guideway_manifests != []

- name: Report refused manifests
  ansible.builtin.fail:
    msg: "{{ guideway_applied.stderr | default(guideway_applied.msg) }}"
  when: guideway_applied is not skipped and guideway_applied.rc | default(1) != 0
