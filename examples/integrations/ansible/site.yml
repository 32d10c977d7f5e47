---
- name: Run a Wattle node on each machine
  hosts: wattle
  become: true
  gather_facts: false
  # A new package or setting restarts the node, so change one machine at a time.
  serial: 1
  roles:
    - wattle
