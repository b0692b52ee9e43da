---
- name: Install pgfo from the repositories
  ansible.builtin.package:
    name: pgfo
    state: latest  # noqa package-latest
  when: not pgfo_package

- name: Install pgfo from a file
  when: pgfo_package | length > 0
  vars:
    pgfo_file: /var/cache/pgfo.{{ 'deb' if pgfo_family == 'Debian' else 'rpm' }}
  block:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ pgfo_package }}"
        dest: "{{ pgfo_file }}"
        mode: "644"

    - name: Install the Debian package
      ansible.builtin.apt:
        deb: "{{ pgfo_file }}"
      when: pgfo_family == 'Debian' and not ansible_check_mode

    # The module dnf would refuse a package that you have built yourself, because it has no signature.
    - name: Install the RPM package
      ansible.builtin.shell: '[ "$(rpm -q pgfo)" = "$(rpm -qp {{ pgfo_file }})" ] || rpm -Uv {{ pgfo_file }}'
      register: pgfo_rpm
      changed_when: pgfo_rpm.stdout | length > 0
      when: pgfo_family != 'Debian'
