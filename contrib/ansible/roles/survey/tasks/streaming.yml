---
# The cluster is not healthy while the members run different versions, so a rolling change waits for this instead.
- name: Wait until every member can vote and every standby streams
  ansible.builtin.command: pgfo status --json
  register: pgfo_status
  vars:
    pgfo_seen: "{{ (pgfo_status.stdout or '{}') | from_json }}"
  until: >-
    pgfo_seen.primary | default(none) is string and not pgfo_seen.out_of_touch
    and pgfo_seen.faults | selectattr('kind', 'in', ['not-heard', 'cannot-vote', 'postgres-down', 'not-streaming']) | length == 0
    and pgfo_seen.members | selectattr('role', '==', 'standby') | rejectattr('state', '==', 'streaming') | length == 0
  retries: "{{ pgfo_timeout | int // 2 }}"
  delay: 2
  changed_when: false
  failed_when: pgfo_status.stdout == ''
