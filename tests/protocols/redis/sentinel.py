"""Stores numbers with redis-py, and prints those that are acknowledged."""

import itertools
import sys

from redis.backoff import ExponentialBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel, SentinelManagedConnection


class Connection(SentinelManagedConnection):
    """Asks for the address before each attempt. Without it, retries go to the dead member
    (https://github.com/redis/redis-py/issues/3874)."""

    def _connect(self):
        self.host, self.port = self.connection_pool.get_master_address()
        return super()._connect()


sentinel = Sentinel([address.split(":") for address in sys.argv[1:]])
retry = Retry(ExponentialBackoff(), retries=5)
client = sentinel.master_for("mymaster", connection_class=Connection, retry=retry)
for number in itertools.count():
    client.set(f"redis-py {number}", number)
    print(number, flush=True)
