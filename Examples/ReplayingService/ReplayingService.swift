import Foundation
import Holdfast
import HoldfastHTTP
import Logging
import ServiceLifecycle
import UnixSignals

/// Queues writes continuously; in your service, this is the part that answers requests.
struct Writer: Service {
    let controller: RegionFailoverController

    func run() async throws {
        var visits = 0
        // Let an append that is under way finish, because a cancelled one could throw.
        while !Task.isShuttingDownGracefully, !Task.isCancelled {
            visits += 1
            // The store assigns the write's identity, which stays unique across restarts.
            try await controller.append(key: "user:7", value: "\(visits)", to: "eu-west-1")
        }
    }
}

/// `ReplayingService DIRECTORY URL`: queues writes for a region, and posts them to it.
@main struct ReplayingService {
    static func main() async throws {
        guard CommandLine.arguments.count == 3, let url = URL(string: CommandLine.arguments[2]) else {
            print("usage: ReplayingService DIRECTORY URL")
            exit(64)
        }
        let directory = CommandLine.arguments[1]
        let controller = try await RegionFailoverController.openOrCreate(
            at: directory,
            configuration: FailoverConfiguration(local: "us-east-1", regions: ["us-east-1", "eu-west-1"])
        )
        let replay = ReplayService(controller, sinks: ["eu-west-1": HTTPSink(url: url)])
        // A group ends its services in reverse order: the writer first, then the replay, and the store last.
        let group = ServiceGroup(
            services: [controller, replay, Writer(controller: controller)],
            gracefulShutdownSignals: [.sigterm, .sigint],
            logger: Logger(label: "service")
        )
        try await group.run()
    }
}
