"""Makes the README's picture: the web page of `make run`, after some minutes with a burst of calls and a deploy."""

import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from e2e.page.browser import SIZES, chromium
from testbed.waiting import wait_until

HERE = Path(__file__).resolve().parent
DEMO = HERE.parents[2] / "examples" / "pool" / "demo.py"
PHASE_S = 40


def load_pool(home: Path, introduction: str) -> None:
    """Add a third client for a while, and then deploy."""
    (folder,) = (home / "build").iterdir()
    balancer = f"127.0.0.1:{folder.name.partition('-')[2]}"
    time.sleep(PHASE_S)
    burst = (sys.executable, folder / "client.py", "elephants", "--balancer", balancer, "--threads", "3")
    with subprocess.Popen(burst, cwd=home, stderr=subprocess.DEVNULL) as client:
        try:
            time.sleep(PHASE_S)
        finally:
            client.terminate()
    time.sleep(PHASE_S)
    (deploy,) = re.findall(r"(?m)^  (sed .*)$", introduction)
    subprocess.run(["/bin/sh", "-c", deploy], cwd=home, check=True)
    time.sleep(PHASE_S)


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="quaestor-") as directory:
        output = Path(directory, "output")
        with output.open("w") as file, subprocess.Popen([sys.executable, DEMO], cwd=directory, stdout=file) as demo:
            try:
                link = wait_until(lambda: re.search(r"The web page: (\S+)", output.read_text()), what="the pool")
                load_pool(Path(directory), output.read_text())
                with chromium() as browser, browser.new_page(**SIZES["laptop"]) as page:
                    page.goto(link[1])
                    # Rates need two measurements.
                    time.sleep(10)
                    page.screenshot(path=HERE / "pool.png")
            finally:
                demo.terminate()


if __name__ == "__main__":
    main()
