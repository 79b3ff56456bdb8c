---
- name: Create the cluster
  ansible.builtin.command:
    cmd: guideway init
    creates: /var/lib/guideway/identity.json
  when: guideway_inviter == inventory_hostname

- name: Join the cluster
  when: guideway_inviter != inventory_hostname
  block:
    - name: Create a join token
      ansible.builtin.command: guideway invite --minutes 10
      delegate_to: "{{ guideway_inviter }}"
      register: guideway_invitation
      changed_when: true
      no_log: true

    # Standard input keeps the token out of process lists. no_log also hides errors, so the next task reports them.
    - name: Join with the token
      ansible.builtin.shell:
        cmd: GUIDEWAY_JOIN_TOKEN=$(cat) guideway join {{ '--witness' if guideway_witness | bool else '' }}
        stdin: "{{ guideway_invitation.stdout_lines | last }}"
        creates: /var/lib/guideway/identity.json
      no_log: true
      register: guideway_joined
      failed_when: false

    - name: Report a failed join
      ansible.builtin.fail:
        msg: "{{ guideway_joined.stderr }}"
      when: guideway_joined.rc != 0
