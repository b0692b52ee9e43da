---
- name: Make sure that the authority is lost
  ansible.builtin.assert:
    that: pgfo_surveyed | length == pgfo_members | length
    fail_msg: No host of this run has /etc/pgfo/authority. Start the missing hosts, and run without --limit.
    quiet: true

# The command creates the new authority, and refuses to continue until the other members have accepted it.
- name: Create a new authority
  pgfo.cluster.run:
    command: [rotate, authority]
  register: pgfo_rotation
  failed_when: pgfo_rotation.rc not in [0, 5]
  when: inventory_hostname == pgfo_primary

- name: Let every member accept the new authority
  when: hostvars[pgfo_primary].pgfo_rotation.rc != 0
  block:
    - name: Read the authority's key
      ansible.builtin.command: pgfo cert show /etc/pgfo/authority/next/ca.crt --json
      register: pgfo_authority
      changed_when: false
      failed_when: false
      when: inventory_hostname == pgfo_primary

    - name: Accept the authority
      pgfo.cluster.run:
        command: [rotate, authority, --accept, "{{ (hostvars[pgfo_primary].pgfo_authority.stdout | from_json).key }}"]
      when: pgfo_host.is_configured and hostvars[pgfo_primary].pgfo_authority.rc == 0

    - name: Replace the authority
      pgfo.cluster.run:
        command: [rotate, authority]
      when: inventory_hostname == pgfo_primary
