"""Runs tests as root in virtual machines that have cgroup v2: one with systemd, and one without.

    python -m e2e.limits.small_machine KERNEL_FOLDER ARGUMENT_OF_PYTEST...

A machine sees the files of this one, and what it writes stays in its own memory. It has no network device, and its
processor is emulated, so it needs no rights here. Debian's packages: qemu-system-x86, busybox-static, kmod, systemd,
dbus and libpam-systemd.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

PROGRAMS = ("qemu-system-x86_64", "busybox", "depmod", "modprobe")
MODULES = ("virtio_pci", "9pnet_virtio", "9p", "overlay", "zram")
INITS = ("systemd", "plain")
OPTIONS = "console=ttyS0 loglevel=1 panic=-1 norandmaps systemd.unified_cgroup_hierarchy=1 cgroup_no_v1=all"
"""With the same addresses in each process the emulator translates less. The last two are the remedy for cgroup v1."""
PYTEST_OPTIONS = ("-v", "-s", "--noconftest", "-p", "no:cacheprovider", "-p", "no:hypothesispytest")
"""Without what these tests do not need: to import it takes half a minute there."""
DEADLINE_S = 3600
PASSED = "the tests have ended with code 0"

FIRST = """\
#!/busybox sh
/busybox mkdir -p /bin /dev /sys /files /changes /new
/busybox --install -s /bin
set -e
for module in /modules/*; do insmod $module; done
mount -t devtmpfs none /dev
mount -t sysfs none /sys
echo 512M > /sys/block/zram0/disksize
mkswap /dev/zram0
swapon /dev/zram0
ip link set lo up
mount -t 9p -o ro,trans=virtio,version=9p2000.L,cache=loose,msize=512000 files /files
mount -t tmpfs none /changes
mkdir /changes/upper /changes/work
mount -t overlay -o lowerdir=/files,upperdir=/changes/upper,workdir=/changes/work none /new
rm -rf /new/.dockerenv /new/etc/fstab /new/etc/systemd/system/*
# It would empty /tmp, where the project may be.
ln -s /dev/null /new/etc/systemd/system/systemd-tmpfiles-setup.service
chmod o+x {folders}
echo 0123456789abcdef0123456789abcdef > /new/etc/machine-id
echo 127.0.0.1 localhost > /new/etc/hosts
cp /busybox /tests.sh /new
cp /tests.service /new/etc/systemd/system
mount -t tmpfs none /new/run
mount --move /dev /new/dev
mount --move /sys /new/sys
exec switch_root /new {init}
"""
"""The first process. Plain users must reach the project and its Python, and no service of this machine may start."""

PLAIN = """\
mount -t proc none /proc
mount -t cgroup2 none /sys/fs/cgroup
mkdir /dev/shm
mount -t tmpfs none /dev/shm
"""

TESTS = """\
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8
{prepare}
cd {folder}
{pytest} 2>&1 | cat
echo "the tests have ended with code ${{PIPESTATUS[0]}}"
/busybox poweroff -f
"""

UNIT = """\
[Unit]
Wants=dbus.service systemd-logind.service systemd-user-sessions.service
After=dbus.service systemd-logind.service systemd-user-sessions.service

[Service]
ExecStart=/bin/bash /tests.sh
StandardOutput=file:/dev/ttyS0
"""


def copy_modules(kernel: Path, version: str, target: Path, scratch: Path) -> None:
    """Copy the modules that the first process loads, with names in the order of loading."""
    found = next(each for base in ("lib", "usr/lib") if (each := kernel / base / "modules" / version).is_dir())
    # depmod writes beside the modules, so it gets a folder of its own.
    (scratch / "lib/modules" / version).mkdir(parents=True)
    for name in ("kernel", "modules.order", "modules.builtin", "modules.builtin.modinfo"):
        (scratch / "lib/modules" / version / name).symlink_to(found / name)
    subprocess.run(["depmod", "--basedir", scratch, version], check=True)
    command = ["modprobe", "--dirname", str(scratch), "--set-version", version, "--show-depends", "--all", *MODULES]
    lines = subprocess.check_output(command, text=True).splitlines()
    target.mkdir()
    for number, file in enumerate(dict.fromkeys(Path(line.split()[1]) for line in lines if line.startswith("insmod"))):
        shutil.copy(file, target / f"{number:02}-{file.name}")


def pack(folder: Path, init: str, arguments: list[str]) -> Path:
    """Write the scripts of one machine into a folder with the modules, and return it as an initramfs."""
    pytest = shlex.join([sys.executable, "-u", "-m", "pytest", *PYTEST_OPTIONS, *arguments])
    prepare = "" if init == "systemd" else PLAIN
    (folder / "tests.sh").write_text(TESTS.format(prepare=prepare, folder=shlex.quote(str(Path.cwd())), pytest=pytest))
    (folder / "tests.service").write_text(UNIT)
    reached = {*Path(sys.executable).resolve().parents, *Path(sys.executable).parents}
    second = "/lib/systemd/systemd --unit=tests.service" if init == "systemd" else "/bin/bash /tests.sh"
    (folder / "init").write_text(FIRST.format(folders=shlex.join(f"/new{each}" for each in reached), init=second))
    (folder / "init").chmod(0o755)
    names = "\n".join(str(each.relative_to(folder)) for each in sorted(folder.rglob("*")))
    archive = folder.with_suffix(".cpio")
    with archive.open("wb") as file:
        subprocess.run(
            ["busybox", "cpio", "-o", "-H", "newc"], input=names.encode(), stdout=file, cwd=folder, check=True
        )
    return archive


def passes(image: Path, initramfs: Path) -> bool:
    """Run one machine, print its console, and return whether its tests have passed."""
    command = [
        *("timeout", str(DEADLINE_S), "qemu-system-x86_64", "-accel", "tcg", "-m", "2048"),
        # Its clock counts instructions. With real time, a busy host would make the deadlines of quaestor pass.
        *("-icount", "shift=1,sleep=on"),
        *("-nodefaults", "-nic", "none", "-display", "none", "-serial", "stdio", "-no-reboot"),
        *("-kernel", str(image), "-initrd", str(initramfs), "-append", f"{OPTIONS} systemd.show_status=0"),
        *("-virtfs", "local,path=/,mount_tag=files,security_model=none,readonly=on,multidevs=remap"),
    ]
    has_passed = False
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, errors="replace"
    ) as qemu:
        assert qemu.stdout is not None
        for line in qemu.stdout:
            sys.stdout.write(line)
            sys.stdout.flush()
            has_passed = has_passed or PASSED in line
    return has_passed


def main(kernel: Path, arguments: list[str]) -> int:
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if missing := [name for name in PROGRAMS if shutil.which(name) is None]:
        sys.exit(f"there is no {', '.join(missing)}; on Debian: apt-get install qemu-system-x86 busybox-static kmod")
    image = max(kernel.glob("boot/vmlinuz-*"))
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name) / "first"
        folder.mkdir()
        copy_modules(kernel, image.name.removeprefix("vmlinuz-"), folder / "modules", Path(name))
        shutil.copy(str(shutil.which("busybox")), folder)
        inits = os.environ.get("QUAESTOR_INITS", " ".join(INITS)).split()
        failed = [init for init in inits if not passes(image, pack(folder, init, arguments))]
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).absolute(), sys.argv[2:]))
