"""Running commands, and waiting for conditions."""

import subprocess
import time


class Failure(Exception):
    pass


def run(command, stdin=b"", timeout=900):
    """Runs a shell line or an argument list, and returns its standard output."""
    done = subprocess.run(
        command, shell=isinstance(command, str), input=stdin, capture_output=True, timeout=timeout, check=False
    )
    output = done.stdout.decode(errors="replace")
    if done.returncode != 0:
        raise Failure(f"{command}: exit {done.returncode}\n{output}{done.stderr.decode(errors='replace')}")
    return output.strip()


def wait(what, condition, seconds=400):
    """Polls until `condition` returns something true, and returns that."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if last := condition():
                return last
        except (Failure, OSError, subprocess.TimeoutExpired) as error:
            last = error
        if time.monotonic() > deadline:
            raise Failure(f"timed out after {seconds} s: {what}; last result: {last}")
        time.sleep(2)
