---
- name: Set up HAProxy
  ansible.builtin.include_tasks: haproxy.yml
  when: "'pgfo_haproxy' in group_names"

- name: Set up PgBouncer
  ansible.builtin.include_tasks: pgbouncer.yml
  when: "'pgfo_pgbouncer' in group_names"

- name: Write the files for Prometheus
  ansible.builtin.include_tasks: prometheus.yml
  when: "'pgfo_prometheus' in group_names"
