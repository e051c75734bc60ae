"""Checks that the rules pass a fixed set of seeds, and that every control fails."""

import argparse
import sys
from collections import Counter

from .controls import CONTROLS, Control
from .rules import Rules
from .simulation import Outcome, play

HISTORIES = 3000
HISTORIES_PER_CONTROL = 20

RARE_PATHS = (
    "a SET was stamped again",
    "a run was withdrawn",
    "an MGET went to the log",
    "a leader declined",
    "a coordinator failed over",
    "a first attempt met the marker of its retry",
    "a retry found the first attempt",
    "a retry replaced the first attempt",
    "the log repeated a result",
)
"""The fixed set must reach each of these."""


def main() -> bool:
    parser = argparse.ArgumentParser(prog="python3 -m simulations.model", description=__doc__)
    parser.add_argument("--histories", type=positive, help="run this many instead of the fixed set")
    parser.add_argument("--first", type=int, help="the first seed of those histories")
    parser.add_argument(
        "--control",
        choices=[it.name for it in CONTROLS],
        metavar="NAME",
        help="show the history at which this control fails, or search --histories for one",
    )
    arguments = parser.parse_args()
    if arguments.first is not None and not arguments.histories:
        parser.error("--first needs --histories")
    first = arguments.first or 0
    seeds = range(first, first + (arguments.histories or HISTORIES))
    if arguments.control:
        control = next(it for it in CONTROLS if it.name == arguments.control)
        return show_control(control, seeds if arguments.histories else None)
    if arguments.histories:
        return check_rules(seeds, ())
    verdicts = [check_control(it) for it in CONTROLS]
    return check_rules(seeds, RARE_PATHS) and all(verdicts)


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def check_rules(seeds: range, required_paths: tuple[str, ...]) -> bool:
    reached: Counter[str] = Counter()
    wrong = 0
    for seed in seeds:
        outcome = play(seed, Rules(), {})
        reached += outcome.reached
        if not outcome.is_right:
            wrong += 1
            show(seed, outcome)
    print(f"the rules: {wrong} of {len(seeds)} histories are wrong")
    for path in sorted({*reached, *required_paths}):
        print(f"{reached[path] or 'NEVER':>9}  {path}")
    return wrong == 0 and all(reached[it] for it in required_paths)


def check_control(control: Control) -> bool:
    """The control must fail at its seed, while the rules pass the same scenarios."""
    fails = not play(control.seed, control.rules, control.fixed).is_serializable
    print(f"{control.name:32}", "fails" if fails else "DOES NOT FAIL", f"at seed {control.seed}")
    for seed in range(control.seed, control.seed + HISTORIES_PER_CONTROL):
        outcome = play(seed, Rules(), control.fixed)
        if not outcome.is_right:
            print("THE PLANNED RULES FAIL in the scenario of this control")
            show(seed, outcome)
            return False
    return fails


def show_control(control: Control, seeds: range | None) -> bool:
    for seed in seeds or [control.seed]:
        outcome = play(seed, control.rules, control.fixed)
        if not outcome.is_serializable:
            show(seed, outcome)
            return True
    print(f"{control.name} does not fail")
    return False


def show(seed: int, outcome: Outcome) -> None:
    problem = "a command got no answer" if outcome.is_serializable else "no serial order exists"
    print(f"seed {seed}: {problem}\n{outcome.scenario}")
    for operation in sorted(outcome.history, key=lambda it: it.began):
        print(operation)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
