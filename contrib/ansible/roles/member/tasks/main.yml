---
# Several tasks run on the primary or on the authority's host, so the hosts must run this file together.
- name: Prepare the host
  ansible.builtin.import_tasks: prepare.yml

- name: Create the cluster unless it exists
  ansible.builtin.import_tasks: create.yml

- name: End a check of hosts that have no cluster yet
  ansible.builtin.meta: end_play
  when: ansible_check_mode and pgfo_surveyed | selectattr('is_configured') | length == 0

- name: Make sure that the cluster has a primary
  ansible.builtin.assert:
    that: pgfo_primary | length > 0
    fail_msg: No host of this run is the primary. See `pgfo status` on a member, and run without --limit.
    quiet: true

- name: Remove members
  ansible.builtin.import_tasks: remove.yml

- name: Add members
  ansible.builtin.import_tasks: join.yml

- name: Apply the settings
  ansible.builtin.import_tasks: settings.yml

# A restart may have moved the primary.
- name: Ask the members again
  ansible.builtin.include_role:
    name: pgfo.cluster.survey
