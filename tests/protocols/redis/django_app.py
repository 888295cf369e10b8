"""Django: the built-in Redis cache, and sessions in it. It writes to the first member and reads from the
others."""

import sys

import django
from django.conf import settings
from django.core.cache import cache
from django.http import JsonResponse
from django.test import Client
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["testserver"],
    CACHES={
        "default": {
            "BACKEND": "django.core.cache.backends.redis.RedisCache",
            "LOCATION": sys.argv[1:],
        }
    },
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="for this test only",
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()


def visit(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return JsonResponse({"visits": request.session["visits"]})


urlpatterns = [path("", visit)]

assert cache.add("page", {"title": "Home"}, timeout=60)
assert not cache.add("page", {"title": "Other"})
assert cache.get("page") == {"title": "Home"}
assert cache.get_or_set("visitors", 7) == 7
assert cache.incr("visitors", 3) == 10
assert cache.touch("page", 1000) and cache.touch("visitors", None)
assert not cache.set_many({"a": 1, "b": [2]}, timeout=60)
assert cache.get_many(["a", "b", "c"]) == {"a": 1, "b": [2]}
cache.delete_many(["a", "b"])
assert cache.get("a") is None

browser = Client()
assert [browser.get("/").json()["visits"] for _ in range(3)] == [1, 2, 3]
browser.session.flush()
assert browser.get("/").json()["visits"] == 1

cache.clear()
assert not cache.has_key("page")
