#!/bin/sh
# Runs once the files of a new release are in place. It never stops or restarts PostgreSQL, and starts no service that was not
# running. The package's script defines `invoke`, which starts and stops units, and passes `abort-remove` after a failed removal.
finish_installation() {
  # The daemon runs as postgres, and no other user may read its private key.
  install -d -o postgres -g postgres -m 0700 /etc/pgfo/tls
  getent passwd pgfo-http >/dev/null ||
    useradd --system --user-group --no-create-home --home-dir / --shell /usr/sbin/nologin --comment 'pgfo HTTP server' pgfo-http

  [ -d /run/systemd/system ] || return 0
  systemctl --system daemon-reload
  for unit in pgfo.service pgfo-guard.service pgfo-http.service pgfo-vip.service; do
    if [ -e "/etc/systemd/system/$unit" ]; then
      echo "pgfo: /etc/systemd/system/$unit overrides the packaged unit. To use the packaged unit, run: rm /etc/systemd/system/$unit && systemctl reenable $unit" >&2
    fi
  done
  systemctl try-restart 'pgfo@*.service' || echo "pgfo: a witness did not start; see journalctl -u 'pgfo@*'" >&2
  renew_member "$1" /etc/pgfo/pgfo.toml pgfo ''
  for mark in /etc/pgfo/clusters/*/data-member; do
    directory=${mark%/*}
    renew_member "$1" "$directory/pgfo.toml" "pgfo-data@${directory##*/}" "@${directory##*/}"
  done
}

# Makes one member run the new program. $2 is its configuration, $3 its daemon's unit, and $4 the suffix of its other units.
renew_member() {
  config=$2 daemon=$3 guard=pgfo-guard$4 shadow=pgfo-shadow$4 vip=pgfo-vip$4
  [ -e "$config" ] || return 0
  if systemctl --quiet is-active "$shadow.service"; then
    invoke restart "$shadow.service" || echo "pgfo: the shadow daemon did not start; see journalctl -u $shadow" >&2
  fi
  if ! systemctl --quiet is-active "$daemon.service" && ! systemctl --quiet is-active "$guard.service" && [ "$1" != abort-remove ]; then
    systemctl --quiet is-active "$shadow.service" ||
      echo "pgfo: this host is set up as a member, but its daemon is stopped, so it takes no part in a failover. To start it, run: systemctl start $daemon" >&2
    return 0
  fi

  if ! pgfo daemon --check --config "$config" >/dev/null; then
    echo "pgfo: $config is not valid for this release, so the previous release keeps running. Correct the file, then run: systemctl restart $daemon && systemctl reload $guard" >&2
    return 0
  fi
  if [ "$1" = abort-remove ]; then
    # The aborted removal has stopped the units.
    invoke start "$daemon.service" "$guard.service" || true
    return 0
  fi
  # The daemon shuts down cleanly during a pause, and is back within a second or two. The guard then executes the new program in
  # the same process, and is armed again. PostgreSQL keeps serving clients throughout. The HTTP server needs no signal: it executes
  # the new program by itself as soon as the new daemon runs.
  if systemctl --quiet is-active "$daemon.service"; then
    invoke restart "$daemon.service" || echo "pgfo: the daemon did not start; see journalctl -u $daemon" >&2
  fi
  # The virtual address stays on its interface while its process restarts.
  if systemctl --quiet is-active "$vip.service"; then
    invoke restart "$vip.service" || echo "pgfo: the holder of the virtual address did not start; see journalctl -u $vip" >&2
  fi
  if systemctl --quiet is-active "$guard.service"; then
    # PostgreSQL's unit may still have the drop-in of an earlier release, which bound it to the guard.
    pgfo guard --config "$config" --install
    systemctl kill --kill-who=main --signal=SIGHUP "$guard.service"
  fi
}
