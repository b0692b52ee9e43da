# An example with two databases and a witness. roles/survey/defaults/main.yml lists all variables.
---
all:
  vars:
    pgfo_package: "{{ inventory_dir }}/pgfo.deb"
    pgfo_settings:
      vip.address: 10.0.0.100/24
    pgfo_postgres_settings:
      log_min_duration_statement: 2s
    pgfo_postgres_rules:
      - host all all 10.0.0.0/24 scram-sha-256
  children:
    pgfo_data:
      hosts:
        node1: {ansible_host: 10.0.0.1}
        node2: {ansible_host: 10.0.0.2}
    pgfo_witnesses:
      hosts:
        witness1: {ansible_host: 10.0.0.9}
    pgfo_prometheus:
      hosts:
        witness1:
