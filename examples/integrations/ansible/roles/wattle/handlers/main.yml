---
- name: Restart the node
  ansible.builtin.systemd:
    name: wattle
    state: restarted
  when: wattle_certificate.stat.exists
