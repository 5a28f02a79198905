"""Clients that keep writing, and remember what they were told."""

import random
import threading
import time

from deployment import REQUESTS, Deployment, until


class Clients:
    """Each client repeats its request in every process until one confirms or refuses it.

    Half of the requests transfer 1 to an account of their own, whose balance therefore counts their effects. The others
    update and delete a few contended rows, and often violate a constraint.
    """

    def __init__(self, deployment: Deployment, count: int, seed: int = 1, pause: float = 0.02) -> None:
        self.deployment, self.pause = deployment, pause
        self.decided = 0
        self.transfers: dict[str, bool | None] = {}
        self.longest_wait = 0.0
        self.stopping = threading.Event()
        self.threads = [
            threading.Thread(target=self.run, args=(random.Random(f"{seed} {n}"),), daemon=True) for n in range(count)
        ]
        for thread in self.threads:
            thread.start()

    def run(self, chance: random.Random) -> None:
        last = "us"
        while not self.stopping.wait(self.pause):
            request, key = f"r{next(REQUESTS)}", f"u{chance.randrange(20)}"
            changes: list[dict[str, object]] = [
                {"op": "transfer", "id": key, "to": request, "amount": 1},
                {"op": "add", "id": key, "amount": 3},
                {"op": "put", "id": key, "name": request, "email": f"{chance.randrange(40)}@example.org"},
                {"op": "delete", "id": key},
            ]
            change, began = chance.choices(changes, [50, 15, 25, 10])[0], time.monotonic()
            is_overtaken = False
            while (status := self.deployment.post(last, request, change, seconds=3)[0]) not in (200, 201, 409):
                is_overtaken |= status == 0
                time.sleep(0.02)
                last = chance.choice(self.names())
            if change["op"] == "transfer":
                # An attempt without a response may still be running, and succeed after a later one was refused.
                self.transfers[request] = True if status != 409 else None if is_overtaken else False
            self.decided += 1
            self.longest_wait = max(self.longest_wait, time.monotonic() - began)
            if chance.random() < 0.1:
                last = chance.choice(self.names())

    def names(self) -> list[str]:
        return [name for name in list(self.deployment.processes) if name[:2] in self.deployment.regions] or ["us"]

    def await_progress(self) -> None:
        goal = self.decided + 100
        until("the clients make progress", lambda: self.decided > goal)

    def finish(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join(120)
            assert not thread.is_alive(), "a request is still undecided"

    def check(self) -> None:
        """Fails unless each confirmed transfer has had exactly one effect, and each refused one none."""
        expected = {request: "1" for request, is_confirmed in self.transfers.items() if is_confirmed}
        unknown = {(request, "1") for request, is_confirmed in self.transfers.items() if is_confirmed is None}
        for region in self.deployment.regions:
            found = {row[0]: row[1] for row in self.deployment.sql(region, "SELECT * FROM accounts WHERE id LIKE 'r%'")}
            wrong = sorted((found.items() ^ expected.items()) - unknown)
            assert expected and not wrong, f"in {region}, {len(wrong)} requests have the wrong effect: {wrong[:5]}"
