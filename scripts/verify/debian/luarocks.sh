# Creates a user who may use sudo, and runs the first commands of the guide's "Install with LuaRocks" in her clone.
# guide.sh continues from there.
set -eu
echo 'APT::Get::Assume-Yes "true"; APT::Install-Recommends "false";' >/etc/apt/apt.conf.d/unattended
apt-get update >/dev/null
apt-get install sudo systemd systemd-sysv dbus iproute2 >/dev/null
useradd --create-home --shell /bin/bash ann
echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann
mv /source /home/ann/moonclave
chown -R ann: /home/ann

sed -n '/^## Install with LuaRocks/,/^```$/s/^\$ //p' /guide/install.md >/tmp/commands
grep -q '^luarocks install' /tmp/commands
exec su - ann -c 'cd moonclave && bash -ev /tmp/commands'
