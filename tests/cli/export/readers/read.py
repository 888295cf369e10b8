"""Prints the variables that READER finds in FILE, as JSON."""

import ctypes
import glob
import json
import subprocess
import sys

import dotenv


def shell(program, path):
    line = [program, "-c", 'set -a; . "$0"; exec /usr/bin/env -0', path]
    printed = subprocess.run(line, capture_output=True, check=True).stdout
    return printed.split(b"\0")[:-1]


def systemd(path):
    """Calls the parser of EnvironmentFile=."""
    found = glob.glob("/usr/lib*/systemd/libsystemd-shared-*.so")
    found += glob.glob("/usr/lib/*/systemd/libsystemd-shared-*.so")
    lines = ctypes.POINTER(ctypes.c_char_p)()
    result = ctypes.CDLL(found[0]).load_env_file(
        None, path.encode(), ctypes.byref(lines)
    )
    assert result >= 0, result
    return iter(iter(lines).__next__, None)


reader, path = sys.argv[1:]
if reader == "python-dotenv":
    variables = dotenv.dotenv_values(path)
else:
    lines = systemd(path) if reader == "systemd" else shell(reader, path)
    variables = dict(line.decode().split("=", 1) for line in lines)
print(json.dumps(variables))
