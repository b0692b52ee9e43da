---
- name: Create the cluster
  when:
    - inventory_hostname == pgfo_first_primary and not pgfo_primary and pgfo_host.members | length <= 1
    - pgfo_surveyed | rejectattr('host', '==', inventory_hostname) | selectattr('is_configured') | length == 0
  block:
    - name: Make sure that no other host has a cluster
      ansible.builtin.assert:
        that: pgfo_surveyed | length == pgfo_members | length
        fail_msg: A cluster is created only if every member of the inventory answers. Start the missing hosts, and run without --limit.
        quiet: true

    - name: Run pgfo init
      pgfo.cluster.run:
        command: >-
          {{ ['init', '--yes', '--accept-changes', '--cluster', pgfo_cluster, '--name', pgfo_host.name, '--address', pgfo_address]
             + pgfo_init_options }}
      register: pgfo_created
      when: pgfo_host.has_pgfo or not ansible_check_mode

    - name: Ask the new primary
      ansible.builtin.include_role:
        name: pgfo.cluster.survey
