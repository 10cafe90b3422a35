"""A shopping cart, a counter and a lease on Quorate's key-value API, with only the standard library."""

import json
import os
import urllib.error
import urllib.request
import uuid
from http.client import HTTPResponse
from typing import Any
from urllib.parse import quote

URL = os.environ["QUORATE_KV_URL"]
TOKEN = f"{os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}"


def call(method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None) -> HTTPResponse | None:
    """Sends one request. Returns None if its condition failed."""
    data, headers = body.encode() if body else None, {"Authorization": f"Bearer {TOKEN}", **(headers or {})}
    try:
        request = urllib.request.Request(f"{URL}/kv/v1/{path}", data, headers, method=method)
        response: HTTPResponse = urllib.request.urlopen(request, timeout=30)
        return response
    except urllib.error.HTTPError as error:
        if error.code == 412:
            return None
        raise


def update(key: str, **change: Any) -> Any:
    """Updates a set or a counter, and returns its value. Concurrent updates merge by themselves."""
    response = call("POST", f"shop/{quote(key, safe='')}", json.dumps(change))
    assert response, "an update without a condition cannot return 412"
    return json.load(response)["value"]


def hold_lease(name: str, holder: str, etag: str | None = None) -> str | None:
    """Acquires a lease for 30 seconds, or renews it. Returns its new ETag, or None if another client has it."""
    condition = {"If-Match": etag} if etag else {"If-None-Match": "*"}
    response = call("PUT", f"leases/{quote(name, safe='')}", holder, {**condition, "X-Quorate-TTL": "30"})
    return response.headers["ETag"] if response else None


def release_lease(name: str, etag: str) -> None:
    call("DELETE", f"leases/{quote(name, safe='')}", headers={"If-Match": etag})


call("PUT", "shop?kv=siblings")
call("PUT", "leases?kv=strong")

update("carts/python", add=["milk", "tea", "bread"])
print("cart:", *update("carts/python", remove=["tea"]))

print("visits:", update("visits/python", increment=1))

me = str(uuid.uuid4())
if lease := hold_lease("python", me):
    print("lease: acquired")
    print("rival:", "acquired" if hold_lease("python", "rival") else "rejected")
    if lease := hold_lease("python", me, lease):
        print("lease: renewed")
        release_lease("python", lease)
