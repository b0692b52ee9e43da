# scripts/rpm fills in this template, and passes the directory of the staged files as the macro `staged`.

# The staged files are final, so that both packages have the same contents.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# A host in FIPS mode refuses file digests that are weaker than SHA-256.
%global _binary_filedigest_algorithm 8
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

%global units pgfo.service pgfo-guard.service pgfo-shadow.service

Name: pgfo
Version: @VERSION@
Release: 1
Summary: Automatic failover for PostgreSQL streaming replication
License: MIT OR Apache-2.0
Group: Applications/Databases
Packager: @MAINTAINER@
Requires: iproute util-linux
Requires(pre): /usr/sbin/groupadd /usr/sbin/useradd
Requires(preun): coreutils grep
Requires(posttrans): coreutils /usr/sbin/useradd

%description
# @description@

%install
cp -a '%{staged}/.' '%{buildroot}'

%pre
# A witness has no PostgreSQL package, so create the user in the same way as PGDG's packages, with ID 26 if that is free.
set -e
getent group postgres >/dev/null || groupadd -r -g 26 postgres 2>/dev/null || groupadd -r postgres
add() { useradd -r -M -N -g postgres -d /var/lib/pgsql -s /bin/bash -c 'PostgreSQL Server' "$@" postgres; }
getent passwd postgres >/dev/null || add -u 26 2>/dev/null || add

%preun
# During an upgrade, the old release's script runs after the new files are in place. The services keep running.
[ "$1" -eq 0 ] || exit 0
set -e
invoke() { systemctl "$@"; }
# @removing.sh@
prepare_removal
for unit in %{units}; do
  if systemctl --quiet is-enabled "$unit" 2>/dev/null; then
    touch "/etc/pgfo/.$unit.enabled"
    systemctl --quiet --no-reload disable "$unit"
  fi
done

%postun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
  systemctl --system daemon-reload || true
fi

%posttrans
# This is the only script of an upgrade that runs after the old release is gone, and after all other packages are in place.
set -e
# The administrator enables the units. A reinstallation after a removal restores their previous state.
for unit in %{units}; do
  if [ -e "/etc/pgfo/.$unit.enabled" ]; then
    systemctl --quiet --no-reload enable "$unit" || true
    rm "/etc/pgfo/.$unit.enabled"
  fi
done
invoke() { systemctl "$@"; }
# @installed.sh@
finish_installation configure

%files
%defattr(-,root,root,-)
%dir /etc/pgfo
%config(noreplace) /etc/pgfo/*.toml
/usr/bin/pgfo
/usr/lib/systemd/system/*.service
/usr/lib/systemd/system/*.path
/usr/share/pgfo
/usr/share/bash-completion
/usr/share/fish
/usr/share/zsh
%doc /usr/share/doc/pgfo
%doc /usr/share/man/man1/*
%license /usr/share/licenses/pgfo

%changelog
* @DATE@ @MAINTAINER@ - @VERSION@-1
- See CHANGELOG.md for the changes.
