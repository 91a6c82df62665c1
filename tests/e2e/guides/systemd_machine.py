"""A machine that boots a real systemd: a container on this machine's files, with only a loopback interface.

What it writes stays in its own memory, and survives its reboots.
"""

import os
import shlex
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
from support.followed_page import shell
from testbed.cluster import ROOT
from testbed.waiting import wait_until

POWER = """
mount -t tmpfs none /run && mkdir /run/upper /run/work /run/new && cd /run
mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work none new
rm -rf new/etc/fstab new/etc/systemd/system/* new/etc/rc?.d/*
ln -sf /dev/null new/etc/tmpfiles.d/tmp.conf
mkdir new/etc/systemd/system/quaestor-.service.d
echo '[Service]
Type=oneshot
ExecStart=cp /proc/sys/kernel/random/boot_id /run/boot_id' > new/etc/systemd/system/boot-id.service
echo '[Unit]
Wants=boot-id.service
After=boot-id.service
[Service]
BindReadOnlyPaths=/run/boot_id:/proc/sys/kernel/random/boot_id' > new/etc/systemd/system/quaestor-.service.d/boot.conf
echo 0123456789abcdef0123456789abcdef > new/etc/machine-id
printf '%s localhost\\n' 127.0.0.1 ::1 > new/etc/hosts
for each in {parents}; do mkdir -p "new$each" && chmod o+x "new$each"; done
for each in {groups}; do mkdir "$each" && echo $$ > "$each/cgroup.procs"; done
export SYSTEMD_NSPAWN_TMPFS_TMP=0
until systemd-nspawn -D new --boot --private-network --register=no --keep-unit --link-journal=no --console=read-only \\
  --bind-ro={project}; do [ $? = 133 ]; done
"""
"""No service of this machine may start, and plain users must reach the project and its Python. 133 means a reboot.

A service with a /proc of its own would see the boot's id of this machine, and not that of the container.
"""

SYSTEM_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Machine:
    def __init__(self, power, directory):
        self.power, self.directory = psutil.Process(power.pid), directory

    def find_systemd(self):
        with suppress(psutil.NoSuchProcess):
            started = (each for nspawn in self.power.children() for each in nspawn.children())
            return next((each.pid for each in started if each.name() == "systemd"), None)

    @property
    def root(self):
        return Path(f"/proc/{self.find_systemd()}/root")

    @property
    def prefix(self):
        return ["nsenter", "--all", f"--target={self.find_systemd()}", "env", "-i", SYSTEM_PATH, "HOME=/root"]

    def systemctl(self, *arguments):
        return subprocess.run(
            [*self.prefix, "systemctl", *arguments], capture_output=True, text=True, check=False
        ).stdout

    def wait_for_boot(self):
        wait_until(lambda: self.systemctl("is-system-running").strip() in {"running", "degraded"}, 180, "the boot")

    def reboot(self, *options):
        before = self.find_systemd()
        self.systemctl("reboot", *options)
        wait_until(lambda: self.find_systemd() != before, 180, "the shutdown")
        self.wait_for_boot()

    def log_in(self, user):
        """Return the context manager of a login shell."""
        prefix = [*self.prefix, "runuser", "-l", user, "-c", 'NO_COLOR=1 exec "$0" "$@"', "--"]
        return shell(self.directory, os.environ, state=None, prefix=prefix)


def _name_control_groups():
    """Return a new group below that of this process, in each hierarchy that systemd uses."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    mounts = {"name=systemd": "systemd", "": "unified"} if "name=systemd" in own else {"": ""}
    return [Path(f"/sys/fs/cgroup/{mount}{own[key]}/machine-{os.getpid()}") for key, mount in mounts.items()]


@contextmanager
def boot(directory):
    """Yield a machine that has booted, and cut its power at the end of the block."""
    groups = _name_control_groups()
    parents = {*Path(sys.executable).resolve().parents, *Path(sys.base_prefix).parents, *ROOT.parents}
    script = POWER.format(
        parents=shlex.join(map(str, parents)), groups=shlex.join(map(str, groups)), project=shlex.quote(str(ROOT))
    )
    with subprocess.Popen(["unshare", "--mount", "sh", "-ec", script], stdin=subprocess.DEVNULL) as power:
        machine = Machine(power, directory)
        try:
            machine.wait_for_boot()
            yield machine
        finally:
            if pid := machine.find_systemd():
                # pytest shows it if the test has failed.
                subprocess.run([*machine.prefix, "journalctl", "--unit=quaestor-*", "--lines=60"], check=False)
                psutil.Process(pid).kill()
            power.wait()
            subprocess.run(["find", *groups, "-type", "d", "-delete"], check=True)
