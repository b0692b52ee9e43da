# Runs the tasks `pgfo_work` of the role `member` on one host at a time, and on the primary last. `upgrade` and `reboot` import it.
---
- name: Find the primary
  hosts: pgfo_data:pgfo_witnesses
  become: true
  any_errors_fatal: true
  roles:
    - pgfo.cluster.survey
  tasks:
    - name: Wait for the standbys
      ansible.builtin.import_role:
        name: pgfo.cluster.survey
        tasks_from: streaming.yml

    - name: Order the hosts
      ansible.builtin.group_by:
        key: pgfo_{{ 'last' if pgfo_host.is_primary else 'first' }}
      changed_when: false

- name: Work on one host at a time
  hosts: pgfo_first:pgfo_last
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  roles:
    - pgfo.cluster.survey
  tasks:
    - name: Do the work
      ansible.builtin.include_role:
        name: pgfo.cluster.member
        tasks_from: "{{ pgfo_work }}"

    - name: Wait for the host
      ansible.builtin.import_role:
        name: pgfo.cluster.survey
        tasks_from: streaming.yml

- name: Check the cluster
  hosts: pgfo_last
  become: true
  gather_facts: false
  tasks:
    - name: Wait for a healthy cluster
      ansible.builtin.import_role:
        name: pgfo.cluster.survey
        tasks_from: healthy.yml
