---
- name: Copy the package
  when: guideway_package != ''
  ansible.builtin.copy:
    src: "{{ guideway_package }}"
    dest: /var/cache/guideway.deb
    mode: "0644"
  register: guideway_copied

- name: Use the repository
  when: guideway_repository != ''
  block:
    - name: Install the repository's key
      ansible.builtin.copy:
        src: "{{ guideway_repository_key }}"
        dest: /usr/share/keyrings/guideway.asc
        mode: "0644"

    - name: Add the repository
      ansible.builtin.copy:
        content: "deb [signed-by=/usr/share/keyrings/guideway.asc] {{ guideway_repository }} ./\n"
        dest: /etc/apt/sources.list.d/guideway.list
        mode: "0644"
      register: guideway_added

    - name: Update the package lists
      ansible.builtin.apt:
        update_cache: true
      changed_when: false
