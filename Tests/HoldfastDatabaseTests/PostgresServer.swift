import Foundation
import Glibc
import HoldfastTesting
import TestSupport

/// A PostgreSQL server in a temporary directory, which listens only on a socket there.
final class PostgresServer {
    private let directory: TemporaryDirectory
    private var port = 5432

    init() throws {
        directory = try TemporaryDirectory()
        try run(
            """
            initdb -D data -A trust -U test --no-sync --no-locale -E UTF8
            pg_ctl -D data -l log -w -o "-k $PWD -c listen_addresses= -c fsync=off" start
            """
        )
    }

    deinit { try? run("[ ! -e pooler.pid ] || kill -KILL $(cat pooler.pid); pg_ctl -D data -m immediate -w stop") }

    /// Starts pgbouncer, through which all later connections go.
    func startPooler(mode: String) throws {
        port = 6432
        try run(
            """
            echo '"test" ""' >users
            printf '%s\\n' '[databases]' "* = host=$PWD" '[pgbouncer]' "unix_socket_dir = $PWD" 'auth_type = trust' \
                'auth_file = users' 'pool_mode = \(mode)' 'server_round_robin = 1' 'pidfile = pooler.pid' \
                'logfile = pooler.log' >pooler.ini
            /usr/sbin/pgbouncer -d pooler.ini
            until pg_isready -h "$PWD" -p \(port) -U test -d postgres >/dev/null; do :; done
            """
        )
    }

    /// Creates a database, and returns the settings of a connection to it.
    func database(_ name: String) throws -> String {
        let settings = "host=\(directory.path) port=\(port) user=test dbname="
        try DatabaseConnection(settings + "postgres").run("CREATE DATABASE \(name)")
        return settings + name
    }

    private func run(_ commands: String) throws {
        // PostgreSQL refuses to run as root.
        let user =
            getuid() == 0 ? "chown nobody . && exec setpriv --reuid=nobody --regid=nogroup --clear-groups" : "exec"
        let script = """
            cd "$1" && PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1):$PATH && \(user) sh -ec "$2"
            """
        let outcome = try Tool.run(["-c", script, "sh", directory.path, commands], program: "/bin/sh")
        guard outcome.status == 0 else {
            throw CocoaError(.executableLoad, userInfo: [NSLocalizedDescriptionKey: outcome.errorOutput])
        }
    }
}
