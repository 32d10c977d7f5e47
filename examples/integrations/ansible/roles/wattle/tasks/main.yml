---
- name: Check whether the machine has joined a mesh
  ansible.builtin.stat:
    path: /var/lib/wattle/node.paper
  register: wattle_certificate

- name: Require an invitation for a new machine
  ansible.builtin.assert:
    that: wattle_certificate.stat.exists or wattle_invite | length > 0
    fail_msg: This machine is in no mesh yet. Set wattle_invite to a token from `wattle invite`.
    quiet: true

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ wattle_package }}"
    dest: /var/cache/wattle.deb
    mode: "0644"

- name: Install the package
  ansible.builtin.apt:
    deb: /var/cache/wattle.deb

- name: Create the folder for settings
  ansible.builtin.file:
    path: /etc/wattle
    state: directory
    mode: "0755"

- name: Write the settings
  ansible.builtin.template:
    src: wattle.toml.j2
    dest: /etc/wattle/wattle.toml
    group: wattle
    mode: "0640"
    validate: >-
      sh -c 'folder=$(mktemp -d) && trap "rm -r $folder" EXIT && cp "$0" "$folder/wattle.toml" &&
      wattle up --show-settings --data "$folder"' %s
  notify: Restart the node

- name: Join the mesh
  ansible.builtin.command:
    cmd: wattle up --detach --invite -
    stdin: "{{ wattle_invite }}"
    creates: /var/lib/wattle/node.paper
  register: wattle_join
  # The arguments contain the invitation, so the next task reports a failure.
  no_log: true
  failed_when: false

- name: Check that the invitation was accepted
  ansible.builtin.assert:
    that: wattle_join.rc == 0
    fail_msg: "{{ wattle_join.stderr | default('') }}"
    quiet: true

- name: Apply changed settings
  ansible.builtin.meta: flush_handlers

- name: Run the node, also after a reboot
  ansible.builtin.systemd:
    name: wattle
    state: started
    enabled: true

- name: Check that the node responds, and that the mesh does not refuse it
  ansible.builtin.command: wattle node ls --json
  register: wattle_nodes
  changed_when: false
  check_mode: false
  failed_when: wattle_nodes.rc != 0 or (wattle_nodes.stdout | from_json).refused_by | default([]) | length > 0
