---
- name: Set the rules for clients
  pgfo.cluster.rules:
    cluster: "{{ _pgfo.cluster }}"
    rules: "{{ _pgfo.postgres_rules }}"
  when: inventory_hostname in groups.pgfo_data and _pgfo_host.is_configured and 'rules ' ~ inventory_hostname not in _pgfo_plan.skips

- name: Set the properties of the member
  pgfo.cluster.run:
    cluster: "{{ _pgfo.cluster }}"
    command: [member, set, "{{ _pgfo_host.name }}"]
    settings: "{{ _pgfo.member }}"
  delegate_to: "{{ _pgfo_delegate }}"
  throttle: 1
  when:
    - _pgfo_host.name in _pgfo_listed and 'member ' ~ inventory_hostname not in _pgfo_plan.skips
    - _pgfo_listed[_pgfo_host.name] | combine(_pgfo.member) != _pgfo_listed[_pgfo_host.name]

- name: Set the values of the whole cluster
  when: inventory_hostname == _pgfo_delegate
  vars:
    _pgfo_poolers: "{{ _pgfo_plan.poolers | select('in', _pgfo_listed) | map('extract', _pgfo_listed, 'address') }}"
    # Clients may depend on the other addresses of a server that listens on all of them.
    _pgfo_http_host: "{{ '0.0.0.0:' if ':' in _pgfo_host.http_listen else '' }}"
    _pgfo_wanted: >-
      {{ ({'http.listen': _pgfo_http_host ~ _pgfo.http_port} if _pgfo.http_port else {})
         | combine({'pooler': _pgfo_poolers | map('regex_replace', ':[0-9]+$', '') | product([_pgfo.pgbouncer_port]) | map('join', ':')}
                   if _pgfo_poolers else {}, _pgfo.settings) }}
  block:
    - name: Run pgfo timing
      pgfo.cluster.run:
        cluster: "{{ _pgfo.cluster }}"
        command: [timing, "{{ _pgfo.timing }}"]
      when: _pgfo.timing | length > 0 and 'timing' not in _pgfo_plan.skips

    - name: Run pgfo config set
      pgfo.cluster.run:
        cluster: "{{ _pgfo.cluster }}"
        command: [config, set]
        settings: "{{ _pgfo.postgres_settings }}"
      register: _pgfo_set
      # Exit code 1 means that a member has missed the change, which the plan lists already.
      failed_when: _pgfo_set.rc | default(none) not in ([0, 1] if _pgfo_plan.is_partial else [0])
      when: _pgfo.postgres_settings | length > 0

    - name: Restart PostgreSQL for the settings that require it
      pgfo.cluster.run:
        cluster: "{{ _pgfo.cluster }}"
        command: [restart, --all]
      when:
        - _pgfo_set.result.restart | default(false) and 'restart' not in _pgfo_plan.skips
        - _pgfo.restart or _pgfo_created is changed

    - name: Run pgfo replication
      pgfo.cluster.run:
        cluster: "{{ _pgfo.cluster }}"
        command: "{{ ['replication'] + _pgfo.replication }}"
      register: _pgfo_mode
      # Exit code 1 means that a standby does not confirm yet, as while an adopted one reconnects. The last play waits for that.
      failed_when: _pgfo_mode.rc | default(none) not in [0, 1]
      when:
        - _pgfo.replication | length > 0 and 'replication' not in _pgfo_plan.skips
        - not (ansible_check_mode and _pgfo_listed | length == 1)

    - name: Run pgfo set
      pgfo.cluster.run:
        cluster: "{{ _pgfo.cluster }}"
        command: [set]
        settings: "{{ _pgfo_wanted }}"
      when: _pgfo_wanted | length > 0 and 'settings' not in _pgfo_plan.skips
