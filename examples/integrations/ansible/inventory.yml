---
wattle:
  hosts:
    till-1.example:
    till-2.example:
  vars:
    wattle_package: wattle.deb
    wattle_invite: "{{ lookup('ansible.builtin.env', 'WATTLE_INVITE') }}"
    wattle_settings:
      label: [cell=north, role=till]
      metrics: "9464"
