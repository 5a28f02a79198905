"""holdfast.Receiver with the features that only SQLite has."""

import contextlib
import sqlite3
import unittest

import holdfast
import python_apps
from test_python_receiver import LINKS, post, run_script, scripts

CHILD, PARENT = "INSERT INTO links VALUES (2, 1)", "INSERT INTO links VALUES (1, NULL)"


class SQLiteFeatureTest(unittest.TestCase):
    def connect(self, schema: str) -> sqlite3.Connection:
        connection = self.enterContext(contextlib.closing(python_apps.connect(":memory:")))
        connection.executescript(schema)
        return connection

    def test_deferred_keys_are_checked_in_an_attached_database_and_beside_a_malformed_key(self) -> None:
        attached = "ATTACH ':memory:' AS other; " + LINKS.replace("links", "other.links", 1)
        for schema in attached, f"{LINKS}; CREATE TABLE legacy (id REFERENCES legacy (id))":
            with self.subTest(schema=schema):
                app = holdfast.Receiver(
                    self.connect(f"PRAGMA foreign_keys = ON; {schema}"), run_script, allow_anonymous=True
                )
                self.assertEqual(post(app, scripts(CHILD, PARENT)), 422)
                self.assertEqual(post(app, scripts(f"PRAGMA defer_foreign_keys = ON; {CHILD}")), 422)
                self.assertEqual(post(app, scripts(f"{CHILD}; {PARENT}")), 200)

    def test_a_savepoint_does_not_hide_that_a_conflict_has_rolled_back_the_batch(self) -> None:
        def apply(connection: sqlite3.Connection, _: object) -> None:
            with contextlib.suppress(sqlite3.IntegrityError):
                connection.execute("INSERT OR ROLLBACK INTO links VALUES (1, NULL)")
            connection.execute("SAVEPOINT own")

        self.assertEqual(
            post(holdfast.Receiver(self.connect(LINKS), apply, allow_anonymous=True), scripts("first", "second")), 503
        )
