---
- name: Upgrade PostgreSQL to the major version pgfo_postgres_version
  hosts: pgfo_data
  become: true
  any_errors_fatal: true
  roles:
    - pgfo.cluster.survey
  tasks:
    - name: Upgrade the cluster
      ansible.builtin.import_role:
        name: pgfo.cluster.member
        tasks_from: major_upgrade.yml
