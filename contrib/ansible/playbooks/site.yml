---
- name: Build the cluster
  hosts: pgfo_data:pgfo_witnesses
  become: true
  any_errors_fatal: true
  roles:
    - pgfo.cluster.survey
    - pgfo.cluster.member

- name: Connect the clients and the monitoring
  hosts: pgfo_haproxy:pgfo_pgbouncer:pgfo_prometheus
  become: true
  roles:
    - pgfo.cluster.survey
    - role: pgfo.cluster.clients
      when: pgfo_primary | length > 0 or not ansible_check_mode

- name: Check the cluster
  hosts: pgfo_data:pgfo_witnesses
  become: true
  gather_facts: false
  tasks:
    - name: Wait for a healthy cluster
      ansible.builtin.import_role:
        name: pgfo.cluster.survey
        tasks_from: healthy.yml
