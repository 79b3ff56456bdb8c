---
- name: Run a Guideway cluster
  hosts: guideway
  become: true
  any_errors_fatal: true
  roles:
    - guideway
