"""Talks to a cluster with the code of the original package, unchanged.

The arguments are the addresses of all members.
"""

import sys
from types import SimpleNamespace

from raftnode.transport import Transport

VALUES = ("Zoë", "", '"', "7", 7, False, None, "[]", [], {"first": "Ada", "born": [1815, 12, 10]})


def original():
    # `__init__` would start a server.
    transport = Transport.__new__(Transport)
    transport.peers = []
    return transport


def send(address, **message):
    """Sends a message as the package sends it to a leader: one `send`, one `recv` of 1024 bytes."""
    transport = original()
    transport.election = SimpleNamespace(leader=address)
    reply = transport.redirect_to_leader(transport.encode_json(message))
    return transport.decode_json(reply)


def expect(reply, expected):
    assert reply == expected, f"{reply} instead of {expected}"


def main(members):
    for index, address in enumerate(members):
        other = members[index - 1]
        for namespace in ("personal info", "default"):
            name = {"key": f"name {index}", "namespace": namespace}
            for value in VALUES:
                put = send(address, type="put", value=value, **name)
                expect(put, {"type": "put", "data": True, "success": True})
                found = send(other, type="get", **name)
                data = {"type": "get", "value": value, **name}
                expect(found, {"type": "get", "data": data, "success": True})
            for _ in range(2):
                deleted = send(other, type="delete", delete=True, **name)
                expect(deleted, {"type": "delete", "data": True, "success": True})
            assert send(address, type="get", **name)["data"]["value"] is None
        assert send(address, type="get", key="k", namespace="missing")["data"]["value"] is None
        # Without a namespace, the message means `default`.
        assert send(address, type="put", key="k", value=f"v{index}")["data"] is True
        assert send(other, type="get", key="k", namespace="default")["data"]["value"] == f"v{index}"
        assert send(other, type="get", key="k")["data"]["value"] == f"v{index}"

        peers = send(address, type="peers")
        assert sorted(peers["peers"]) == sorted(set(members) - {address}), peers
        assert original().echo(address) is True, "ping"
        expect(send(address, type="ping"), {"type": "ping", "is_alive": True, "addr": address})


main(sys.argv[1:])
