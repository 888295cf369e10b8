"""redis-py: values that expire, pipelines, transactions, hashes and scans."""

import sys

from redis import Redis

one, two, three = (Redis.from_url(url, decode_responses=True) for url in sys.argv[1:])

one.set("greeting", "hello", ex=60)
assert two.get("greeting") == "hello"
assert 0 < three.ttl("greeting") <= 60
assert one.set("greeting", "hi", nx=True) is None

with one.pipeline(transaction=False) as pipeline:
    for _ in range(100):
        pipeline.incr("visits")
    assert pipeline.execute() == list(range(1, 101))

# The largest value, after others.
with one.pipeline(transaction=False) as pipeline:
    for size in (100_000, 100_000, 1 << 20):
        pipeline.set(f"size {size}", "v" * size)
    assert pipeline.execute() == [True, True, True]
assert len(two.get(f"size {1 << 20}")) == 1 << 20

assert one.client_info()["db"] == one.get_connection_kwargs()["db"]

attempts = 0


def sell(pipeline):
    global attempts
    attempts += 1
    stock = int(pipeline.get("stock"))
    if attempts == 1:
        # Another client sells one in between, so the library repeats this function.
        two.decr("stock")
    pipeline.multi()
    pipeline.set("stock", stock - 1)
    pipeline.incr("sold")


one.set("stock", 10)
one.transaction(sell, "stock")
assert (attempts, three.mget("stock", "sold")) == (2, ["8", "1"])

one.hset("cart", mapping={"tea": 2, "milk": 1})
assert two.hincrby("cart", "tea", 1) == 3
assert three.hgetall("cart") == {"tea": "3", "milk": "1"}

one.mset({f"user:{number}": number for number in range(100)})
assert len(set(two.scan_iter("user:*"))) == 100
size, keys = one.pipeline().dbsize().keys("user:*").execute()
assert size > len(keys) == 100
assert three.delete(*two.keys("user:*")) == 100
assert (one.info()["arch_bits"], one.info()["cluster_enabled"]) == (64, 0)

one.pfadd("visitors", "a", "b", "a")
assert two.pfcount("visitors") == 2

assert one.bf().reserve("seen", 0.01, 1000)
assert two.bf().madd("seen", "a", "b") == [1, 1]
assert three.bf().mexists("seen", "a", "c") == [1, 0]
assert one.bf().info("seen").insertedNum == 2
