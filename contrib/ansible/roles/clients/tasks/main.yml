---
- name: Make sure that the cluster has a primary
  ansible.builtin.assert:
    that: pgfo_primary | length > 0
    fail_msg: No host of this run is the primary. See `pgfo status` on a member, and run without --limit.
    quiet: true

- name: Set up HAProxy
  ansible.builtin.include_tasks: haproxy.yml
  when: "'pgfo_haproxy' in group_names"

- name: Set up PgBouncer
  ansible.builtin.include_tasks: pgbouncer.yml
  when: "'pgfo_pgbouncer' in group_names"

- name: Write the files for Prometheus
  ansible.builtin.include_tasks: prometheus.yml
  when: "'pgfo_prometheus' in group_names"
