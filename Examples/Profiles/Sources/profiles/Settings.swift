import Foundation
import Holdfast

/// The command line and the environment of one process.
struct Settings {
    static let usage = """
        usage: profiles REGION DIRECTORY STORE_REGION REGION=PORT...
        All regions listen on 127.0.0.1, and the first one is the first primary. Environment:
          COMPARE   'off' leaves this region out of the comparison of rows
          DATABASE  a connection string for PostgreSQL that begins with host=; default: DIRECTORY/data.sqlite
          PORT      the port to listen on, for a second process of a region
          REPLICAS  the URLs of holdfast-node's route /link, separated by commas, instead of a store in STORE_REGION
          TOKEN     the secret with which the regions call each other; required
        """

    let region: RegionID
    let directory: String
    let regions: [RegionID]
    let urls: [RegionID: URL]
    /// Where the controller is; empty if this process has the store.
    let links: [URL]
    let database: String
    let port: UInt16
    let comparesRows: Bool
    let token: String

    /// The headers of a request to another region.
    var credentials: [String: String] { ["Authorization": "Bearer \(token)"] }

    init?(_ arguments: [String], _ environment: [String: String]) {
        guard arguments.count > 4, let region = try? RegionID(arguments[1]), let home = try? RegionID(arguments[3]),
            let token = environment["TOKEN"]
        else {
            return nil
        }
        var (regions, urls): ([RegionID], [RegionID: URL]) = ([], [:])
        for parts in arguments.dropFirst(4).map({ $0.split(separator: "=") }) {
            guard parts.count == 2, let name = try? RegionID(String(parts[0])), let port = UInt16(parts[1]) else {
                return nil
            }
            regions.append(name)
            urls[name] = URL(string: "http://127.0.0.1:\(port)")
        }
        guard let homeURL = urls[home], let port = UInt16(environment["PORT"] ?? "\(urls[region]?.port ?? -1)") else {
            return nil
        }
        let replicas = environment["REPLICAS"]?.split(separator: ",").compactMap { URL(string: String($0)) }
        links = replicas ?? (region == home ? [] : [homeURL.appending(path: "link")])
        (self.region, directory, self.regions, self.urls, self.port) = (region, arguments[2], regions, urls, port)
        database = environment["DATABASE"] ?? directory + "/data.sqlite"
        comparesRows = environment["COMPARE"] != "off"
        self.token = token
    }
}
