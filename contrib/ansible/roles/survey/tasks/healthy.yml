---
- name: Wait until the cluster is healthy
  ansible.builtin.command: pgfo status
  register: pgfo_status
  until: pgfo_status.rc == 0
  retries: "{{ pgfo_timeout | int // 2 }}"
  delay: 2
  changed_when: false
