"""Writes with redis-py, and reads at a replica. Each round has new connections."""

import random
import sys

from redis.sentinel import Sentinel

addresses = [address.split(":") for address in sys.argv[1:]]
for number in range(20):
    random.shuffle(addresses)
    sentinel = Sentinel(addresses, sentinel_kwargs={"retry": None})
    master, replica = sentinel.master_for("mymaster"), sentinel.slave_for("mymaster")

    master.set("redis-py", number)
    assert int(replica.get("redis-py")) == number
    assert [master.role()[0], replica.role()[0]] == [b"master", b"slave"]
