---
- name: Find out whether the host has joined
  ansible.builtin.set_fact:
    pgfo_is_new: >-
      {{ not (pgfo_host.is_configured and pgfo_host.name in pgfo_listed
              and (pgfo_listed[pgfo_host.name].votes or not pgfo_member.votes | default(true))) }}

- name: Add the new hosts
  when: ansible_play_hosts | map('extract', hostvars, 'pgfo_is_new') | select | length > 0
  block:
    - name: Replace an authority that was lost with its host
      ansible.builtin.include_tasks: authority.yml
      when: not pgfo_signer and not ansible_check_mode

    # The members accept one change at a time, so each host is invited and joins before the next one.
    - name: Add one host after the other
      ansible.builtin.include_tasks: join_one.yml
      loop: "{{ pgfo_members | select('in', ansible_play_hosts) }}"
      loop_control:
        loop_var: pgfo_next
      when: inventory_hostname == pgfo_next and pgfo_is_new

    - name: Ask the members again
      ansible.builtin.include_role:
        name: pgfo.cluster.survey
