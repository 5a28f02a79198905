"""Turns a seed into a history.

This is swarm testing: each seed enables only a few topics and twists. Two given commands then meet far more often than
in a uniform mix of all commands, in which they would also keep undoing each other's preconditions.
"""

import random

from actions import ACTIONS
from actions.registry import Action, Topic
from history import History, Step, Twist

# A write-ahead store refuses most edits, so that topic is among the rare ones.
TOPIC_WEIGHTS = {topic: 2 for topic in Topic if topic != Topic.BASICS}
TOPIC_WEIGHTS |= {Topic.EDITS: 3, Topic.LETTERS: 3, Topic.MOVES: 3}
TOPIC_WEIGHTS |= {Topic.CONSUMERS: 1, Topic.SETTINGS: 1, Topic.MAINTENANCE: 1, Topic.WRITE_AHEAD: 1}


def generate(setup: str, seed: int, length: int) -> History:
    dice = random.Random(f"{setup} {seed}")
    available = [action for _, action in sorted(ACTIONS.items()) if setup in action.setups]
    drawn = dice.choices(list(TOPIC_WEIGHTS), list(TOPIC_WEIGHTS.values()), k=dice.randint(2, 5))
    topics = [Topic.BASICS, *dict.fromkeys(drawn)]
    groups = {}
    for topic in topics:
        members = [action for action in available if action.topic == topic]
        groups[topic] = [action for action in members if action.weight > 1 or dice.random() < 0.6] or members
    twists = {twist for twist in Twist if dice.random() < (0.8 if twist == Twist.BETWEEN else 0.4)}

    def choose(group: list[Action]) -> Action:
        return dice.choices(group, [action.weight for action in group])[0]

    steps = []
    for _ in range(length):
        action, twist, other = choose(groups[dice.choice(topics)]), Twist.NONE, None
        if (possible := sorted(twists & action.twists)) and dice.random() < 0.6:
            twist = dice.choices(possible, [3 if each == Twist.BETWEEN else 1 for each in possible])[0]
        if twist in (Twist.BETWEEN, Twist.BESIDE):
            # Commands of one topic work on the same data, so they are the most likely to interfere.
            topic = dice.choice([action.topic, action.topic, Topic.BASICS, dice.choice(topics)])
            partners = [each for each in groups[topic] if Twist.BESIDE in each.twists]
            partner = choose(partners or [ACTIONS["POST /append"]])
            other = Step(partner.name, dice.getrandbits(32))
        steps.append(Step(action.name, dice.getrandbits(32), twist, other))
    return History(setup, seed, Twist.FULL in twists, steps)
