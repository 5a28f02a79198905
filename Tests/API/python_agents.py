"""The drill and the receiver's tests under the real tracing agents of New Relic, Datadog and OpenTelemetry.

`Tools/test --long agents` runs this module, which needs root. By default, the agents contact their collectors and the
metadata services of clouds. That is turned off here, and they run in a network namespace that has only loopback.
"""

import os
import subprocess
import sys

from harness import PROGRAMS, ROOT, UNSHARE, ProgramTest

ENVIRONMENT = ROOT / ".build/python-agents"
# PostgreSQL runs as another user, who would not exist in a user namespace.
ISOLATED = [word for word in UNSHARE if word != "--map-root-user"] + ["sh", "-c", 'ip link set lo up && "$@"', "sh"]
IS_TRACED = "import sqlite3; assert type(sqlite3.connect(':memory:')) is not sqlite3.Connection, 'The agent is off.'"
# These select the drill's setups for Flask on SQLite, and for FastAPI and Django on PostgreSQL.
SEEDS = (0, 3, 4)


def setUpModule() -> None:
    subprocess.run([sys.executable, "-m", "venv", ENVIRONMENT], check=True)
    install = [ENVIRONMENT / "bin/pip", "install", "--quiet", "--requirement", "Tests/agent-requirements.txt"]
    subprocess.run(install, cwd=ROOT, check=True)


class AgentTest(ProgramTest):
    def check(self, launcher: str, **settings: str) -> None:
        """The launcher loads its agent through PYTHONPATH, so the web servers that the tests start inherit it."""
        variables = settings | {
            "PATH": f"{ENVIRONMENT}/bin:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT / "Tests/API"),
            "HOLDFAST_PROGRAMS": str(PROGRAMS),
        }
        for seed, words in [
            (0, ["-c", IS_TRACED]),
            (0, ["-m", "unittest", "test_python_receiver", "test_python_orms"]),
            (0, ["-m", "unittest", "test_python_tenants", "test_python_tenant_pools", "test_python_tenant_scopes"]),
            (0, ["-m", "unittest", "test_python_tenant_settings"]),
            *[(seed, ["-m", "unittest", "test_python_service.ServiceTest"]) for seed in SEEDS],
        ]:
            with self.subTest(seed=seed, words=words):
                command = [*ISOLATED, *launcher.split(), "python3", "-B", *words]
                subprocess.run(command, cwd=self.directory, env=variables | {"HOLDFAST_SEED": str(seed)}, check=True)

    def test_new_relic(self) -> None:
        # In developer mode, the agent traces as usual, and simulates its collector.
        lines = ["[newrelic]", "developer_mode = true", "host = 127.0.0.1", "otlp_host = 127.0.0.1"]
        platforms = "aws", "azure", "azureappservice", "azurefunction", "docker", "gcp", "kubernetes", "pcf"
        lines += [f"utilization.detect_{name} = false" for name in platforms]
        (file := self.directory / "newrelic.ini").write_text("\n".join(lines))
        self.check("newrelic-admin run-program", NEW_RELIC_CONFIG_FILE=str(file), NEW_RELIC_STARTUP_TIMEOUT="30")

    def test_datadog(self) -> None:
        self.check(
            "ddtrace-run",
            DD_TRACE_AGENT_URL=f"unix://{self.directory}/nothing",
            DD_DOGSTATSD_URL=f"unix://{self.directory}/nothing",
            DD_INSTRUMENTATION_TELEMETRY_ENABLED="false",
            DD_REMOTE_CONFIGURATION_ENABLED="false",
            DD_CRASHTRACKING_ENABLED="false",
            DD_TRACE_LOG_LEVEL="CRITICAL",
            DD_PATCH_MODULES="httplib:true,sqlalchemy:true",
        )

    def test_opentelemetry(self) -> None:
        exporters = {f"OTEL_{signal}_EXPORTER": "none" for signal in ("TRACES", "METRICS", "LOGS")}
        self.check("opentelemetry-instrument", **exporters)
