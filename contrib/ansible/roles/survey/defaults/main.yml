---
# The variables of all playbooks. A variable that says "for each host" may differ between the hosts.
# plugins/plugin_utils/variables.py has their types.

# Clusters that share hosts each need an inventory with their own name. Unless you set the name, a playbook works on the cluster that was
# migrated from pgfo_migrate_from, or else on `main`, or else on the only cluster of the data members.
pgfo_cluster: main
# For each host: the member's name, and the address at which the other members reach it. Without a port, a new member gets one
# that no other cluster has on its host.
pgfo_name: "{{ inventory_hostname }}"
pgfo_address: "{{ ansible_facts.default_ipv4.address | default(ansible_host) | default(inventory_hostname) }}"
# For each witness: whether it keeps WAL, so that its host holds data. The value applies when the witness joins.
pgfo_keep_wal: true
# For each host: the keys of `pgfo member set`, such as {priority: 200, location: b}. A new member starts in that location.
pgfo_member: {}

# For each host: the file of pgfo's package on the control node. If it is empty, the package comes from the host's repositories.
pgfo_package: ""
pgfo_family: "{{ ansible_facts.os_family }}"
# The packages that are installed on a data member without PostgreSQL, or beside other clusters without this version,
# and that the playbook `upgrade` upgrades.
pgfo_postgres_version: 15
pgfo_postgres_packages: >-
  {{ ['postgresql-%s' % pgfo_postgres_version] if pgfo_family == 'Debian' else
     ['postgresql%s-server' % pgfo_postgres_version, 'postgresql%s-contrib' % pgfo_postgres_version] }}
# Files that hooks or settings refer to. Each has `dest`, `src` or `content`, and optionally `owner`, `group` and `mode`. A witness gets
# only those with `witnesses: true`.
pgfo_files: []

# The host whose PostgreSQL becomes the first primary. If it is empty, that is the host with the data, or else the first one of pgfo_data.
# It matters only until the cluster exists.
pgfo_first_primary: ""
# For each host: the configuration of Patroni or repmgr that the playbook `migrate` reads, such as /etc/patroni/patroni.yml.
pgfo_migrate_from: ""
# For each host: further options of `pgfo init`, `pgfo invite` and `pgfo join`, such as [--data-directory, /srv/db].
pgfo_init_options: []
pgfo_invite_options: []
pgfo_join_options: []
# Further options of `pgfo upgrade`, such as [--keep, node3].
pgfo_upgrade_options: []

# The arguments of `pgfo replication` and `pgfo timing`, such as `quorum` and `30s`. An empty value leaves the cluster as it is.
pgfo_replication: "{{ ['quorum'] if groups.pgfo_data | length > 1 else [] }}"
pgfo_timing: ""
# The standbys that may confirm a commit under quorum commit: any or other-location. An empty value leaves the cluster as it is.
pgfo_replication_confirm: ""
# The HTTP server's port, or 0 to leave the server as it is. Clusters that share a host need different ports.
pgfo_http_port: 8008
# The keys of `pgfo set` and of `pgfo config set`. A key that you delete here keeps its value.
pgfo_settings: {}
pgfo_postgres_settings: {}
# Lines of pg_hba.conf.
pgfo_postgres_rules: []
# Whether a run may restart PostgreSQL, with one switchover, to apply a setting. The run that creates the cluster always may.
pgfo_restart: false
# Whether the switchover before a reboot or an upgrade may empty unlogged tables that have rows.
pgfo_discard_unlogged: false
# The members to remove. They must no longer be in the inventory.
pgfo_remove: []
# How many seconds a playbook waits for a healthy cluster.
pgfo_timeout: 120

# Further options of `pgfo haproxy`. Clusters that share a HAProxy need their own --read-write-port and --read-only-port.
pgfo_haproxy_options: []
# The databases of a PgBouncer that pgfo does not manage yet, and the lines of its auth_file.
pgfo_pgbouncer_port: 6432
pgfo_pgbouncer_databases: []
pgfo_pgbouncer_users: []
pgfo_prometheus_directory: /etc/prometheus/pgfo
