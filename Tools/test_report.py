"""Summarises a test run: its errors, its durations, its skipped and failed tests, and lastly the verdict."""

import collections
import json
import pathlib
from dataclasses import dataclass, field

# This is a generator of fixtures, which runs only on request.
GENERATOR = "DataFormatTests.CompatibilityTests/make()"
SLOWEST_SUITES = 5


def suite_of(test: str) -> str:
    """A test's ID has the form Target.Suite/function()/File.swift:line:column."""
    return test.split("/")[0].split(".")[-1]


def name_of(test: str) -> str:
    """The ID without the target and the source location."""
    return "/".join([suite_of(test), *test.split("/")[1:2]])


def counted(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


@dataclass
class TargetResult:
    """What the process of one test target has done. The test functions are identified by their IDs."""

    target: str
    status: int
    elapsed_seconds: float
    processor_seconds: float
    may_skip: bool
    started: dict[str, float] = field(default_factory=dict)
    ended: dict[str, float] = field(default_factory=dict)
    skipped: list[str] = field(default_factory=list)
    issues: list[tuple[str, str]] = field(default_factory=list)
    suite_seconds: dict[str, float] = field(default_factory=dict)

    def read_events(self, path: pathlib.Path) -> None:
        """Reads the event stream of Swift Testing."""
        # A crash can cut off the last line.
        for line in path.read_bytes().split(b"\n")[:-1]:
            event = json.loads(line)["payload"]
            test = event.get("testID", "unknown test")
            match event["kind"]:
                case "issueRecorded" if not event["issue"]["isKnown"]:
                    place = event["issue"].get("sourceLocation")
                    lines = [f"{place['fileID']}:{place['line']}"] if place else []
                    self.issues.append((test, "\n    ".join(lines + [each["text"] for each in event["messages"]])))
                case "testStarted" if "(" in test:
                    self.started[test] = event["instant"]["absolute"]
                case "testEnded" if "(" in test:
                    self.ended[test] = event["instant"]["absolute"]
                case "testSkipped" if "(" in test and not test.startswith(GENERATOR):
                    self.skipped.append(test)

    def read_durations(self, path: pathlib.Path) -> None:
        """Reads the file that HOLDFAST_TEST_DURATIONS named.

        The events' times include the wait for a slot, so they count only for suites without a ConcurrencyLimit.
        """
        elapsed: dict[str, float] = collections.defaultdict(float)
        for test, end in self.ended.items():
            elapsed[suite_of(test)] += end - self.started[test]
        measured: dict[str, float] = collections.defaultdict(float)
        for line in path.read_text().splitlines():
            seconds, test = line.split(" ", 1)
            measured[suite_of(test)] += float(seconds)
        self.suite_seconds = elapsed | measured

    @property
    def failed(self) -> list[str]:
        return sorted({test for test, _ in self.issues})

    @property
    def errors(self) -> list[str]:
        """Every reason for which the target has not passed."""
        errors = [f"{test} failed:\n    {text}" for test, text in self.issues]
        errors += [f"{test} did not finish." for test in self.started if test not in self.ended]
        if not self.may_skip:
            errors += [f"{test} was skipped, but CI must run every test." for test in self.skipped]
        if not self.started:
            errors.append(f"No test of {self.target} has run. Integration tests need 'Tools/test --integration'.")
        # A sanitizer's report or a surviving process fails the run although every test has passed.
        if self.status and not self.issues:
            errors.append(f"The process of {self.target} exited with status {self.status}.")
        return errors


def save_durations(results: list[TargetResult], path: pathlib.Path) -> None:
    """Updates the table of seconds, targets and suites, so that a run of one suite keeps the rows of the others."""
    lines = path.read_text().splitlines() if path.exists() else []
    rows = {suite: (float(seconds), target) for seconds, target, suite in map(str.split, lines)}
    for result in results:
        rows |= {suite: (seconds, result.target) for suite, seconds in result.suite_seconds.items()}
    ordered = sorted(rows.items(), key=lambda row: row[1], reverse=True)
    path.write_text("".join(f"{seconds:.2f}\t{target}\t{suite}\n" for suite, (seconds, target) in ordered))


def print_durations(results: list[TargetResult]) -> None:
    print(f"{'target':24}{'tests':>6}{'summed cases':>14}{'elapsed':>10}{'processor':>11}")
    for result in sorted(results, key=lambda result: -result.processor_seconds):
        cases = sum(result.suite_seconds.values())
        seconds = f"{cases:12.1f} s{result.elapsed_seconds:8.1f} s{result.processor_seconds:9.1f} s"
        print(f"{result.target:24}{len(result.ended):6}{seconds}")
    suites = [(seconds, suite) for result in results for suite, seconds in result.suite_seconds.items()]
    if len(suites) > 1:
        print("The slowest suites, with the summed durations of their test cases:")
        for duration, suite in sorted(suites, reverse=True)[:SLOWEST_SUITES]:
            print(f"{duration:7.1f} s  {suite}")


def report(results: list[TargetResult]) -> bool:
    """Prints the summary, and returns whether the run has passed."""
    for result in results:
        for error in result.errors:
            print(f"error: {error}")
    print_durations(results)
    if skipped := [test for result in results for test in result.skipped]:
        suites = counted(len(set(map(suite_of, skipped))), "suite")
        print(f"Skipped {counted(len(skipped), 'test')} in {suites}, for the reasons above.")
    failed = [test for result in results for test in result.failed]
    for test in failed:
        print(f"Failed: {name_of(test)}")
    if targets := [result.target for result in results if result.errors]:
        print(f"FAILED: {counted(len(failed), 'test') if failed else 'errors'} in {', '.join(targets)}.")
        return False
    print(f"PASSED: {counted(sum(len(result.ended) for result in results), 'test')}.")
    return True
