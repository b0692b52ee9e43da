---
# Debian's package creates a cluster unless one exists.
- name: Install the new version
  ansible.builtin.package:
    name: "{{ pgfo_postgres_packages }}"
  when: pgfo_postgres_packages | length > 0

- name: Authorize the upgrade
  ansible.builtin.command:
    argv: [pgfo, upgrade, --to, "{{ pgfo_postgres_version }}", --authorize, --json]
  changed_when: false
  check_mode: false

- name: Run the upgrade
  ansible.builtin.command:
    argv: >-
      {{ ['pgfo', 'upgrade', '--to', pgfo_postgres_version | string, '--json', '--dry-run' if ansible_check_mode else '--yes']
         + pgfo_upgrade_options }}
  register: pgfo_upgraded
  changed_when: pgfo_upgraded.rc == 0 and (pgfo_upgraded.stdout | from_json).changes | length > 0
  check_mode: false
  run_once: true  # noqa run-once[task]

- name: Show what is left to do
  ansible.builtin.debug:
    msg: "{{ (pgfo_upgraded.stdout | from_json).left | default([]) }}"
  run_once: true  # noqa run-once[task]
