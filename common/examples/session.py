"""Stores a session, takes a lock, and watches the sessions while it holds the lock.

    pip install requests
    python3 session.py [URL[,URL...] [CHANGES]]

It ends after CHANGES changes, 1 by default. A secured cluster needs https:// URLs, a
token in RAFTNODE_TOKEN, and the path of its CA certificate in RAFTNODE_CA.
"""

import json
import os
import sys
import time
import uuid
from typing import Any

import requests

urls = (sys.argv[1] if len(sys.argv) > 1 else "http://127.0.0.1:7420").split(",")
changes = int(sys.argv[2]) if len(sys.argv) > 2 else 1
token = os.environ.get("RAFTNODE_TOKEN")
ca = os.environ.get("RAFTNODE_CA") or True
http = requests.Session()


class Refused(Exception):
    """An error that a retry does not fix."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


def call(method: str, path: str, body: str = "", timeout: float = 10) -> Any:
    """Tries one member after another for a minute. Returns the JSON of the reply."""
    # All attempts have the same key, so the cluster applies a write only once.
    key = str(uuid.uuid4())
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        url, headers = f"{urls[0]}/v1/{path}", {"Idempotency-Key": key}
        if token and url.startswith("https:"):
            headers["Authorization"] = f"Bearer {token}"
        try:
            reply = http.request(
                method,
                url,
                data=body.encode(),
                headers=headers,
                verify=ca,
                timeout=timeout,
            )
        except requests.RequestException as error:
            problem = str(error)
        else:
            if reply.ok:
                return reply.json()
            if reply.status_code not in (502, 503, 504):
                raise Refused(reply.status_code, reply.text)
            problem = reply.text
        urls.append(urls.pop(0))
        print(f"{problem}\ntrying {urls[0]}", file=sys.stderr)
        time.sleep(0.5)
    raise TimeoutError(f"the outcome of {method} {path} is unknown; run raftctl health")


# Learn the other members while this one is alive, and see who has the lock.
try:
    scheme = urls[0].split(":")[0]
    for member in call("GET", "members")["members"]:
        if (url := f"{scheme}://{member['client_address']}") not in urls:
            urls.append(url)
    holder = call("GET", "locks/jobs/cleanup")
    if holder["held"]:
        print("holder: token", holder["token"], flush=True)
except Refused as refused:
    if refused.status != 404:  # An older cluster lacks both routes.
        raise

# The session expires after 30 minutes.
stored = call("PUT", "kv/sessions/user-42?ttl=30m", json.dumps({"name": "Ada"}))
print("session:", call("GET", "kv/sessions/user-42"), flush=True)

# The timeout is shorter than the TTL, so a retry still has its place in the queue.
lock = call("POST", "locks/jobs/cleanup?ttl=30s&wait=20s", timeout=25)
print("locked: token", lock["token"], flush=True)

# The watch starts with the put above. Any member can continue it at `next`.
position = stored["revision"]
while changes > 0:
    reply = call("GET", f"watch/sessions?prefix=user-&wait=2s&from={position}")
    # Renew the lease before the work. If the lock is lost, this ends the program.
    call("POST", f"leases/{lock['lease']}")
    for event in reply["events"]:
        print("change:", event["type"], json.dumps(event.get("key", "")), flush=True)
        changes -= 1
    position = reply["next"]

call("DELETE", f"leases/{lock['lease']}")
