---
- name: Invite the host and join it
  when: not ansible_check_mode
  block:
    - name: Run pgfo invite
      pgfo.cluster.run:
        cluster: "{{ _pgfo.cluster }}"
        command: >-
          {{ ['invite', _pgfo_host.name, '--address', _pgfo_plan.addresses.get(inventory_hostname, _pgfo_host.address)]
             + ([] if inventory_hostname in groups.pgfo_data else ['--witness'] + ([] if _pgfo.keep_wal else ['--votes-only']))
             + _pgfo.invite_options }}
      delegate_to: "{{ _pgfo_signer or _pgfo_delegate }}"
      register: _pgfo_invitation
      failed_when: false
      no_log: true

    - name: Report a refused invitation
      ansible.builtin.fail:
        msg: "{{ _pgfo_invitation.msg }}"
      when: _pgfo_invitation.rc | default(1) != 0

    - name: Run pgfo join
      pgfo.cluster.run:
        command: "{{ ['join', '/dev/stdin'] + _pgfo.join_options }}"
        # The line break keeps Ansible from turning the text into a dictionary again.
        stdin: "{{ '\n' ~ _pgfo_invitation.result | to_json }}"

- name: Report the new member
  ansible.builtin.debug:
    msg: "{{ _pgfo_host.name }} would join the cluster."
  changed_when: true
  when: ansible_check_mode
