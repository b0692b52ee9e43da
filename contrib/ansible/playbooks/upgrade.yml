---
- name: Upgrade pgfo and PostgreSQL's minor version
  ansible.builtin.import_playbook: rolling.yml
  vars:
    pgfo_work: upgrade.yml
