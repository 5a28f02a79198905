private import Foundation
private import Glibc
private import HoldfastPlatform
private import HoldfastProcess
internal import HoldfastTesting

/// One etcd process, which can be ended and started again.
final class EtcdMember: Sendable {
    /// The number and the ports of a member.
    struct Address: Sendable {
        var number: Int
        var client: UInt16
        var peer: UInt16

        var name: String { "m\(number)" }
    }

    let address: Address
    private let program: String
    private let directory: TemporaryDirectory
    private let arguments: [String]
    private let process = Lock<ChildProcess?>(nil)

    /// Describes a member of a new cluster, or one that joins an existing cluster.
    init(
        _ address: Address,
        among all: [Address],
        joins: Bool = false,
        in directory: TemporaryDirectory,
        _ certificates: EtcdCertificates?,
        _ options: EtcdCluster.Options
    ) {
        self.address = address
        self.directory = directory
        program = options.program
        let client = "\(certificates == nil ? "http" : "https")://127.0.0.1:\(address.client)"
        var arguments = [
            "--name", address.name, "--data-dir", directory.appending(address.name),
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", "http://127.0.0.1:\(address.peer)",
            "--initial-advertise-peer-urls", "http://127.0.0.1:\(address.peer)",
            "--initial-cluster", all.map { "\($0.name)=http://127.0.0.1:\($0.peer)" }.joined(separator: ","),
            "--initial-cluster-token", "holdfast", "--initial-cluster-state", joins ? "existing" : "new",
            "--logger", "zap", "--log-outputs", "stderr",
            // Otherwise each replacement of a member would have to wait for five seconds.
            "--strict-reconfig-check=false",
        ]
        if let certificates {
            arguments += [
                "--cert-file", certificates.serverCertificate, "--key-file", certificates.serverKey,
                "--trusted-ca-file", certificates.authority, "--client-cert-auth",
            ]
        }
        if let quota = options.quotaBytes { arguments += ["--quota-backend-bytes", "\(quota)"] }
        self.arguments = arguments + options.arguments
    }

    private var log: String { directory.appending("\(address.name).log") }
    private var data: String { directory.appending(address.name) }
    private var saved: String { directory.appending("\(address.name).saved") }

    /// The last lines of its log.
    var lastWords: String {
        let text = (try? String(contentsOfFile: log, encoding: .utf8)) ?? ""
        return text.split(separator: "\n").suffix(5).joined(separator: "\n")
    }

    func start() throws {
        let output = try File(appendingTo: log)
        let environment = ProcessInfo.processInfo.environment.filter { !$0.key.hasPrefix("ETCD") }
        let child = try ProcessOwner.start(
            program,
            arguments,
            environment: environment,
            standardOutput: output,
            standardError: output
        )
        process.withLock { $0 = child }
    }

    func signal(_ signal: Int32) {
        process.withLock { process in
            if let process { _ = kill(process.process, signal) }
        }
    }

    /// Ends the process, and waits until it has ended; a paused process ends only by SIGKILL.
    func end(by signal: Int32) {
        process.withLock { process in
            guard let child = process else { return }
            _ = kill(child.process, signal)
            _ = try? child.wait()
            process = nil
        }
    }

    func wipe() throws { try FileManager.default.removeItem(atPath: data) }

    func saveData() throws { try FileManager.default.copyItem(atPath: data, toPath: saved) }

    func restoreData() throws {
        try wipe()
        try FileManager.default.copyItem(atPath: saved, toPath: data)
    }
}
