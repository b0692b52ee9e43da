---
- name: Reboot all hosts
  ansible.builtin.import_playbook: rolling.yml
  vars:
    pgfo_work: reboot.yml
