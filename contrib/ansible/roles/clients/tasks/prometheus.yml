---
- name: Create the directory for Prometheus
  ansible.builtin.file:
    path: "{{ pgfo_prometheus_directory }}"
    state: directory
    mode: "755"

- name: Read the alert rules of the installed release
  ansible.builtin.slurp:
    src: /usr/share/pgfo/contrib/prometheus/alerts.yml
  delegate_to: "{{ pgfo_primary }}"
  register: pgfo_alerts

- name: Write the alert rules
  ansible.builtin.copy:
    content: "{{ pgfo_alerts.content | b64decode }}"
    dest: "{{ pgfo_prometheus_directory }}/alerts.yml"
    mode: "644"
  notify: Reload Prometheus

# Prometheus notices a change of this file by itself.
- name: Write the targets
  ansible.builtin.copy:
    content: |
      - targets:
      {% for member in pgfo_listed.values() | sort(attribute='name') %}
          - "{{ member.address.rpartition(':')[0] }}:{{ pgfo_http_port or 8008 }}"
      {% endfor %}
    dest: "{{ pgfo_prometheus_directory }}/targets-{{ pgfo_cluster }}.yml"
    mode: "644"
