"""The table of actions."""

import dataclasses
import enum
from collections.abc import Callable

from history import Twist
from session import Session

Perform = Callable[[Session], None]

# The twists that suit a command with a plan, any other change to a running deployment, and a step that stops nodes.
PLANNED = frozenset(Twist) - {Twist.NONE}
ONLINE = PLANNED - {Twist.BETWEEN}
ALONE: frozenset[Twist] = frozenset()


class Topic(enum.Enum):
    """A group of actions that a seed enables together. `BASICS` is always enabled."""

    BASICS = enum.auto()
    EDITS = enum.auto()
    LETTERS = enum.auto()
    MOVES = enum.auto()
    CONSUMERS = enum.auto()
    LIMITS = enum.auto()
    SETTINGS = enum.auto()
    FAILOVER = enum.auto()
    RESTORES = enum.auto()
    MAINTENANCE = enum.auto()
    WRITE_AHEAD = enum.auto()


@dataclasses.dataclass(frozen=True)
class Action:
    name: str
    perform: Perform
    topic: Topic
    twists: frozenset[Twist]
    weight: float
    setups: tuple[str, ...]

    @property
    def is_command(self) -> bool:
        return self.name.startswith(("holdfast", "POST "))


ACTIONS: dict[str, Action] = {}


def action(
    topic: Topic,
    *names: str,
    twists: frozenset[Twist] = ONLINE,
    weight: float = 1,
    setups: tuple[str, ...] = ("local", "replicas"),
) -> Callable[[Perform], Perform]:
    """Registers a function under each name: that of the subcommand or route that it runs, or a phrase for a fault.

    An action with a weight above 1 is enabled whenever its topic is.
    """

    def register(perform: Perform) -> Perform:
        for name in names:
            assert name not in ACTIONS, f"Two actions have the name '{name}'."
            ACTIONS[name] = Action(name, perform, topic, twists, weight, setups)
        return perform

    return register
