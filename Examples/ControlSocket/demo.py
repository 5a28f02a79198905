"""demo.py STORE REGION: queues writes for a region in a store that a service has open, and delivers them."""

import sys

from holdfast import Holdfast, HoldfastError

directory, region = sys.argv[1:]
writes = [
    {"origin": "python", "incarnation": 1, "sequence": 1, "key": "user:7", "value": "blå"},
    {"origin": "python", "incarnation": 1, "sequence": 2, "key": b"\xff", "value": b"\x00\n\xfe"},
]
with Holdfast(directory) as store:
    print("queued:", store.append([region], writes)[0]["accepted"])
    print("queued by a repeated call:", store.append([region], writes)[0]["accepted"])
    store.pause(region, reason="the database is moved")
    print("concerns:", *(row["concerns"] for row in store.health()["regions"] if row["region"] == region))
    store.resume(region)
    for batch in store.batches(region, entries=1):
        for entry in batch:
            print("delivered:", entry["position"], entry["key"], entry["value"])
    try:
        store.append(["nowhere"], writes)
    except HoldfastError as error:
        print("refused:", error.code)
