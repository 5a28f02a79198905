"""An operator who performs one step: builds its command, and runs it under the step's twist."""

import concurrent.futures
import random
import re
import signal
import time
import urllib.parse
from collections.abc import Callable

from commands import Command, Request, Result, Row, Subcommand
from deployment import SPARE
from history import Step, Twist
from oracle import Notices
from receiver import Mode
from world import World

ADVISES_REPEAT = r"(run|repeat)\b[^.]{0,30}\bagain|safe to repeat|can be repeated|repeat (it|the command)"


class Session:
    def __init__(self, world: World, step: Step, before_change: Callable[[], None] | None = None) -> None:
        self.world, self.deployment, self.outcome = world, world.deployment, world.outcome
        self.action, self.twist, self.dice = step.action, step.twist, random.Random(step.seed)
        self.is_route = step.action.startswith("POST ")
        self._before_change = before_change
        self.node = self.deployment.nodes[self.dice.randrange(3) % len(self.deployment.nodes)]
        by_url = self.dice.random() < 0.5 and self.twist != Twist.CLOSED
        self.store = self.node.url if by_url else str(self.node.directory)

    def secondaries(self) -> list[str]:
        state = self.world.state()
        return [row["region"] for row in state["regions"] if row["region"] != state["actingPrimary"]]

    def region(self, preferring: Callable[[Row], object] = lambda _: False) -> str:
        """Chooses one of the preferred regions, or else a secondary."""
        regions = [region for region, row in self.world.regions().items() if preferring(row)] or self.secondaries()
        if self.dice.random() < 0.8 and self.world.favourite in regions:
            return self.world.favourite
        return self.dice.choice(regions)

    def store_of(self, region: str) -> str:
        return SPARE if region == SPARE else self.store

    def notices(self, region: str) -> Notices:
        return self.world.oracle.accounts[region].notices

    def any_signal(self) -> signal.Signals:
        return self.dice.choice([signal.SIGKILL, signal.SIGTERM])

    def set_receiver(self, region: str, mode: Mode, *rejected_keys: str) -> None:
        self.outcome.note(f"receiver {region} is {mode}" + (f", and rejects {rejected_keys}" if rejected_keys else ""))
        self.deployment.receivers[region].behave(mode, list(rejected_keys))

    def command(self, name: str, *arguments: object, body: object = "", **options: object) -> Command:
        """Builds a request or a command line. `dropReplaced=True` is `dropReplaced=true` or `--drop-replaced`."""
        pairs = [
            (option, value)
            for option, values in options.items()
            for value in (values if isinstance(values, list) else [values])
            if value is not None and value is not False
        ]
        if name.startswith("POST "):
            query = urllib.parse.urlencode([(option, "true" if value is True else value) for option, value in pairs])
            return Request(self.node, f"{name.removeprefix('POST ')}?{query}".rstrip("?"), body)
        words = list(arguments or [self.store])
        for option, value in pairs:
            words += ["--" + re.sub("([A-Z])", r"-\1", option).lower(), *([] if value is True else [value])]
        return Subcommand(name, *words)

    def run(self, name: str, *arguments: object, **options: object) -> Result:
        """Runs a command without the twist, to prepare or to check the step's change."""
        return self.command(name, *arguments, **options).run(self.outcome)

    def change(self, *arguments: object, **options: object) -> Result:
        """Runs the command after which the step's action is named."""
        return self.apply(self.command(self.action, *arguments, **options))

    def meet(self) -> None:
        """Gives the other step of an overlap its turn. Only the first call does anything."""
        before_change, self._before_change = self._before_change, None
        if before_change:
            before_change()

    def apply(self, command: Command) -> Result:
        """Runs a command under the twist. After an interruption, it follows the advice to run it again."""
        self.meet()
        result = self._run_twisted(command)
        if result.is_certain:
            return result
        self.world.is_unsettled = True
        if isinstance(command, Subcommand) and result.says(ADVISES_REPEAT) and self.dice.random() < 0.7:
            again = command.run(self.outcome)
            return Result(again.code, again.output + result.output, again.errors + result.errors, again.is_ok, False)
        return result

    def check_plan(self, planned: int, changed: int) -> None:
        if changed > planned:
            self.outcome.violate(f"{self.action} exceeds its plan", f"{changed} entries instead of {planned}")

    def _run_twisted(self, command: Command) -> Result:
        deployment = self.deployment
        match self.twist:
            case Twist.SIGNAL:
                return self._run_interrupted(command)
            case Twist.CLOSED if not deployment.is_replicated and isinstance(command, Subcommand):
                deployment.stop(self.any_signal())
                result = command.run(self.outcome)
                deployment.start()
                return result
            case Twist.FULL:
                nodes = self.dice.choice([deployment.nodes, deployment.nodes[-1:]])
                with deployment.full_disks(nodes, self.dice.choice([0, 1 << 16, 1 << 20, 5 << 20])):
                    return command.run(self.outcome)
            case Twist.BESIDE if isinstance(command, Request):
                # Otherwise a request would always be over before the tool has started.
                time.sleep(self.dice.choice([0, self.dice.uniform(0, 0.06)]))
        return command.run(self.outcome)

    def _run_interrupted(self, command: Command) -> Result:
        process = command.start() if isinstance(command, Subcommand) else None
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            running = pool.submit(command.run, self.outcome)
            time.sleep(self.dice.uniform(0.01, 0.07) if process else self.dice.uniform(0, 0.004))
            if process and (self.dice.random() < 0.5 or self.node.process.poll() is not None):
                process.send_signal(self.any_signal())
                return running.result()
            self.deployment.stop(self.any_signal(), self.node)
            # The tool may have opened a local store itself, and the node cannot start before it has closed it.
            if not self.deployment.is_replicated:
                running.result()
            self.deployment.start()
            return running.result()
