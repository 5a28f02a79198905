import Foundation

/// Copies the files that a crash would leave of the store at `path`, which is open and idle, to a new directory.
public func copyCrashed(_ path: String, to copy: String) throws {
    try FileManager.default.createDirectory(atPath: copy, withIntermediateDirectories: false)
    for name in try FileManager.default.contentsOfDirectory(atPath: path)
    where name == "data.mdb" || name.hasPrefix("journal.") {
        try Data(contentsOf: URL(fileURLWithPath: "\(path)/\(name)"))
            .write(to: URL(fileURLWithPath: "\(copy)/\(name)"))
    }
}

/// Copies the directory of a store as `cp -a` does; Foundation cannot copy the socket that a killed service leaves.
public func copyStore(_ path: String, to copy: String) throws {
    let outcome = try Tool.run(["-a", path, copy], program: "/bin/cp")
    guard outcome.status == 0 else { throw Unexpected(outcome.errorOutput) }
}
