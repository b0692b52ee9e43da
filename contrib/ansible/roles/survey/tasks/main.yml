---
- name: Ask the host for its view of the cluster
  pgfo.cluster.host_info:
    host: "{{ inventory_hostname }}"
    name: "{{ pgfo_name }}"
    address: "{{ pgfo_address }}"
  register: pgfo_host
  when: inventory_hostname in pgfo_members
