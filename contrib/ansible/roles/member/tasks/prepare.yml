---
- name: Install PostgreSQL
  when: inventory_hostname in groups.pgfo_data and not pgfo_host.has_postgres
  block:
    - name: Update the package lists
      ansible.builtin.apt:
        cache_valid_time: 3600
      when: pgfo_family == 'Debian'

    - name: Install PostgreSQL's packages
      ansible.builtin.package:
        name: "{{ pgfo_postgres_packages }}"

# Debian's package creates and starts an instance by itself.
- name: Start a first instance on RHEL
  when:
    - inventory_hostname == pgfo_first_primary and pgfo_family != 'Debian' and not pgfo_host.has_postgres
    - pgfo_surveyed | selectattr('is_configured') | length == 0 and not ansible_check_mode
  block:
    - name: Create the data directory
      ansible.builtin.command:
        cmd: /usr/pgsql-{{ pgfo_postgres_version }}/bin/postgresql-{{ pgfo_postgres_version }}-setup initdb
        creates: /var/lib/pgsql/{{ pgfo_postgres_version }}/data/PG_VERSION

    - name: Start PostgreSQL
      ansible.builtin.systemd:
        name: postgresql-{{ pgfo_postgres_version }}
        state: started
        enabled: true

- name: Install pgfo
  ansible.builtin.include_tasks: package.yml
  when: not pgfo_host.has_pgfo

- name: Copy the files that hooks and settings refer to
  ansible.builtin.copy:
    src: "{{ pgfo_files[item].src | default(omit) }}"
    content: "{{ pgfo_files[item].content | default(omit) }}"
    dest: "{{ pgfo_files[item].dest }}"
    owner: "{{ pgfo_files[item].owner | default('root') }}"
    group: "{{ pgfo_files[item].group | default('postgres') }}"
    mode: "{{ pgfo_files[item].mode | default('640') }}"
  # The loop's items are printed, so they must not hold the contents.
  loop: "{{ range(pgfo_files | length) | list }}"
  diff: false
  when: inventory_hostname in groups.pgfo_data or pgfo_files[item].witnesses | default(false)
