"""Counts users with bitmapist, whose bits are their ids: bitmapist_app.py URL URL URL"""

import sys
from datetime import datetime, timezone

import bitmapist
import redis

for system, url in zip(["default", "two", "three"], sys.argv[1:], strict=True):
    bitmapist.SYSTEMS[system] = redis.Redis.from_url(url)

day = datetime(2026, 5, 4, tzinfo=timezone.utc)
for user in [7, 20_000_000, 4_000_000_000]:
    bitmapist.mark_event("active", user, system="two", now=day)
for user in [8, 20_000_000]:
    bitmapist.mark_event("paid", user, system="three", now=day)

active = bitmapist.DayEvents.from_date("active", day)
paid = bitmapist.MonthEvents.from_date("paid", day)
assert 4_000_000_000 in active
assert 8 not in active
assert [len(active), len(active & paid), len(active | paid)] == [3, 1, 4]
assert list(paid) == [8, 20_000_000]
assert 7 in ~paid
