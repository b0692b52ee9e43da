---
- name: Make sure that PgBouncer runs on a data member
  ansible.builtin.assert:
    that: inventory_hostname in groups.pgfo_data
    fail_msg: The group pgfo_pgbouncer may contain only data members. For another host, follow "PgBouncer" in connecting.md.
    quiet: true

- name: Install PgBouncer
  ansible.builtin.package:
    name: pgbouncer

- name: Find out whether pgfo manages PgBouncer
  ansible.builtin.stat:
    path: /etc/pgbouncer/pgfo
  register: pgfo_managed

- name: Keep PgBouncer's former configuration
  ansible.builtin.copy:
    src: /etc/pgbouncer/pgbouncer.ini
    dest: /etc/pgbouncer/pgbouncer.ini.before-pgfo
    remote_src: true
    force: false
    mode: "600"
  diff: false
  when: not pgfo_managed.stat.exists and not ansible_check_mode

- name: Write PgBouncer's first configuration
  ansible.builtin.copy:
    content: |
      [databases]
      {% for database in pgfo_pgbouncer_databases %}
      {{ database }} = host=127.0.0.1
      {% endfor %}

      [pgbouncer]
      listen_addr = *
      listen_port = {{ pgfo_pgbouncer_port }}
      pool_mode = transaction
      auth_type = scram-sha-256
      auth_file = /etc/pgbouncer/userlist.txt
    dest: /etc/pgbouncer/pgbouncer.ini
    mode: "644"
  diff: false
  when: pgfo_pgbouncer_databases | length > 0 and not pgfo_managed.stat.exists
  notify: Restart PgBouncer

- name: Add the clients' passwords
  ansible.builtin.lineinfile:
    path: /etc/pgbouncer/userlist.txt
    regexp: ^{{ item.split()[0] | regex_escape }}\s
    line: "{{ item }}"
    owner: "{{ 'postgres' if pgfo_family == 'Debian' else 'pgbouncer' }}"
    mode: "600"
    create: true
  loop: "{{ pgfo_pgbouncer_users }}"
  no_log: true
  notify: Reload PgBouncer

- name: Run pgfo pgbouncer
  pgfo.cluster.run:
    command: [pgbouncer]
  when: pgfo_managed.stat.exists or not ansible_check_mode
  notify: Reload PgBouncer

- name: Start PgBouncer
  ansible.builtin.systemd:
    name: pgbouncer
    state: started
    enabled: true
