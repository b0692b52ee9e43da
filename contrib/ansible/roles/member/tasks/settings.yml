---
- name: Set the rules for clients
  pgfo.cluster.rules:
    rules: "{{ pgfo_postgres_rules }}"
  when: inventory_hostname in groups.pgfo_data and pgfo_host.is_configured

- name: Set the properties of the member
  pgfo.cluster.run:
    command: [member, set, "{{ pgfo_host.name }}"]
    settings: "{{ pgfo_member }}"
  delegate_to: "{{ pgfo_primary }}"
  throttle: 1
  when: pgfo_host.name in pgfo_listed and pgfo_listed[pgfo_host.name] | combine(pgfo_member) != pgfo_listed[pgfo_host.name]

- name: Set the values of the whole cluster
  when: inventory_hostname == pgfo_primary
  vars:
    pgfo_poolers: "{{ groups.pgfo_pgbouncer | default([]) | map('extract', hostvars, ['pgfo_host', 'address']) }}"
    pgfo_wanted: >-
      {{ ({'http.listen': '0.0.0.0:%s' % pgfo_http_port} if pgfo_http_port else {})
         | combine({'pooler': pgfo_poolers | map('regex_replace', '(:[0-9]+)?$', '') | product([pgfo_pgbouncer_port]) | map('join', ':')}
                   if pgfo_poolers else {}, pgfo_settings) }}
  block:
    - name: Run pgfo timing
      pgfo.cluster.run:
        command: [timing, "{{ pgfo_timing }}"]
      when: pgfo_timing | length > 0

    - name: Run pgfo config set
      pgfo.cluster.run:
        command: [config, set]
        settings: "{{ pgfo_postgres_settings }}"
      register: pgfo_set
      when: pgfo_postgres_settings | length > 0

    - name: Restart PostgreSQL for the settings that require it
      pgfo.cluster.run:
        command: [restart, --all]
      when: pgfo_set.result.restart | default(false) and (pgfo_restart or pgfo_created is defined and pgfo_created is changed)

    - name: Run pgfo replication
      pgfo.cluster.run:
        command: "{{ ['replication'] + pgfo_replication }}"
      when: pgfo_replication | length > 0 and not (ansible_check_mode and pgfo_listed | length == 1)

    - name: Run pgfo set
      pgfo.cluster.run:
        command: [set]
        settings: "{{ pgfo_wanted }}"
      when: pgfo_wanted | length > 0
