"""A node readmits the demoted regions of a write-ahead deployment."""

from harness import Node, until
from test_problems import shown
from test_restore import RestoringTest


class ReadmissionTest(RestoringTest):
    def returned(self, name: str, *options: str, has_log: bool = True) -> Node:
        """Starts a node whose first primary has been demoted, and is alive again."""
        node = self.local("--deployment", "us,eu,ap", *options, name=name)
        node.post("/fail?region=us")
        if has_log:
            node.post("/link", "wal-start {}")
        node.post("/heartbeat?region=us")
        return node

    def test_a_region_returns_by_itself_only_with_a_log_and_unless_that_is_turned_off(self) -> None:
        manual = [self.returned("plain", has_log=False), self.returned("off", "--no-readmit")]
        automatic = self.returned("on")
        until(lambda: "readmitted" in automatic.get("/history").text)
        self.assertNotIn("awaitsReadmission", shown(automatic))
        for node in manual:
            self.assertIn("awaitsReadmission", shown(node))
