---
- name: Ask the other clusters of the host
  ansible.builtin.include_role:
    name: pgfo.cluster.survey
    tasks_from: streaming.yml
  when: _pgfo_host.others | length > 0

- name: Ask the host whether it is the primary
  ansible.builtin.include_role:
    name: pgfo.cluster.survey

- name: Make sure that an active location has a standby
  vars:
    _pgfo_databases: "{{ _pgfo_host.members.values() | selectattr('conninfo', 'defined') | selectattr('conninfo') | list }}"
  ansible.builtin.assert:
    that: _pgfo_databases | rejectattr('location', 'in', _pgfo_host.passive) | list | length > 1
    fail_msg: >-
      {{ inventory_hostname }} was not restarted, because all its standbys are in passive locations.
      Run `pgfo location swap`, and then this playbook with --limit {{ inventory_hostname }}.
    quiet: true
  when: _pgfo_host.is_primary and groups.pgfo_data | length > 1 and _pgfo_host.passive | length > 0

# A reboot stops every instance of the host, and PostgreSQL's packages restart those of their major version.
- name: List the clusters whose primary has to move
  vars:
    _pgfo_primaries: "{{ _pgfo_status.others | selectattr('is_primary') | list if _pgfo_host.others else [] }}"
    _pgfo_majors: "{{ _pgfo_primaries | map(attribute='major') | list if pgfo_work == 'reboot.yml' else [_pgfo.postgres_version, none] }}"
  ansible.builtin.set_fact:
    _pgfo_moving: >-
      {{ ([_pgfo.cluster] if _pgfo_host.is_primary and groups.pgfo_data | length > 1 else [])
         + _pgfo_primaries | selectattr('major', 'in', _pgfo_majors) | map(attribute='cluster') | list }}

# Unlike --all-clusters, these two tasks can omit a cluster.
- name: Make sure that every primary can move
  pgfo.cluster.run:
    cluster: "{{ item }}"
    command: "{{ ['switchover'] + (['--discard-unlogged'] if _pgfo.discard_unlogged else []) }}"
  loop: "{{ _pgfo_moving if _pgfo_moving | length > 1 and not ansible_check_mode else [] }}"
  check_mode: true
  changed_when: false

# Without --to, pgfo chooses a standby in an active location.
- name: Switch over to a standby
  pgfo.cluster.run:
    cluster: "{{ item }}"
    command: "{{ ['switchover'] + (['--discard-unlogged'] if _pgfo.discard_unlogged else []) }}"
  loop: "{{ _pgfo_moving }}"

- name: Wait for the standbys
  ansible.builtin.include_role:
    name: pgfo.cluster.survey
    tasks_from: streaming.yml
