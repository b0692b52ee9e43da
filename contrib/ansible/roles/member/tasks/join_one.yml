---
- name: Invite the host and join it
  when: not ansible_check_mode
  block:
    - name: Run pgfo invite
      pgfo.cluster.run:
        command: >-
          {{ ['invite', pgfo_host.name, '--address', pgfo_host.address]
             + ([] if inventory_hostname in groups.pgfo_data else ['--witness'] + (['--keep-wal'] if pgfo_keep_wal else []))
             + pgfo_invite_options }}
      delegate_to: "{{ pgfo_signer or pgfo_primary }}"
      register: pgfo_invitation
      failed_when: false
      no_log: true

    - name: Report a refused invitation
      ansible.builtin.fail:
        msg: "{{ pgfo_invitation.msg }}"
      when: pgfo_invitation.rc | default(1) != 0

    - name: Run pgfo join
      pgfo.cluster.run:
        command: "{{ ['join', '/dev/stdin'] + pgfo_join_options }}"
        # The line break keeps Ansible from turning the text into a dictionary again.
        stdin: "{{ '\n' ~ pgfo_invitation.result | to_json }}"

- name: Report the new member
  ansible.builtin.debug:
    msg: "{{ pgfo_host.name }} would join the cluster."
  changed_when: true
  when: ansible_check_mode
