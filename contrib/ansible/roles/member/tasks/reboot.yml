---
- name: Move the primary away
  ansible.builtin.import_tasks: switch_over.yml

- name: Reboot the host
  ansible.builtin.reboot:
    # The default command needs D-Bus.
    reboot_command: systemctl reboot
