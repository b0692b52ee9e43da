---
- name: Make sure that no member is both wanted and unwanted
  ansible.builtin.assert:
    that: pgfo_host.name not in pgfo_remove
    fail_msg: "{{ pgfo_host.name }} is in pgfo_remove. Delete it from the inventory's groups."
    quiet: true

- name: Remove the members of pgfo_remove
  pgfo.cluster.run:
    command: [member, remove, "{{ item }}"]
  loop: "{{ pgfo_remove | select('in', pgfo_listed) }}"
  when: inventory_hostname == pgfo_primary

- name: Remove a member whose host was replaced
  when: not pgfo_host.is_configured and pgfo_host.name in pgfo_listed and pgfo_listed[pgfo_host.name].registered
  delegate_to: "{{ pgfo_primary }}"
  block:
    - name: Make sure that the former host is gone
      ansible.builtin.wait_for:
        host: "{{ pgfo_listed[pgfo_host.name].address.rpartition(':')[0] | trim('[]') }}"
        port: "{{ pgfo_listed[pgfo_host.name].address.rpartition(':')[2] }}"
        state: stopped
        timeout: 10
        msg: Another host is the member {{ pgfo_host.name }}. Stop it, or give this host another name.

    - name: Remove the former host
      pgfo.cluster.run:
        command: [member, remove, "{{ pgfo_host.name }}"]
      throttle: 1
