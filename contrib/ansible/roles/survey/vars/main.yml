---
# These values follow the latest survey.
pgfo_members: "{{ groups.pgfo_data + groups.pgfo_witnesses | default([]) }}"
pgfo_surveyed: "{{ pgfo_members | map('extract', hostvars) | selectattr('pgfo_host', 'defined') | map(attribute='pgfo_host') | selectattr('name', 'defined') }}"
# The hosts of the primary and of the certificate authority, or an empty string.
pgfo_primary: "{{ pgfo_surveyed | selectattr('is_primary') | map(attribute='host') | first | default('') }}"
pgfo_signer: "{{ pgfo_surveyed | selectattr('has_authority') | map(attribute='host') | first | default('') }}"
# The members by name, as the primary lists them.
pgfo_listed: "{{ hostvars[pgfo_primary].pgfo_host.members if pgfo_primary else {} }}"
