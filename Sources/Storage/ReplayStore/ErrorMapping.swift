package import HoldfastLMDB
package import HoldfastPages
package import HoldfastPlatform
package import RegionFailover
package import ReplayFormat

/// Runs `body`, which makes system calls, and rethrows its `SystemError` as a `HoldfastError`.
package func system<Result>(_ body: () throws(SystemError) -> Result) throws(HoldfastError) -> Result {
    do throws(SystemError) {
        return try body()
    } catch {
        throw HoldfastError(error)
    }
}

/// Runs `body`, which reads pages of the data file, and rethrows its `PageError` as a `HoldfastError`.
package func pages<Result>(_ body: () throws(PageError) -> Result) throws(HoldfastError) -> Result {
    do throws(PageError) {
        return try body()
    } catch {
        throw HoldfastError(error)
    }
}

/// Runs `body`, which calls LMDB, and rethrows its `LMDBError` as a `HoldfastError`.
package func engine<Result: ~Copyable>(_ body: () throws(LMDBError) -> Result) throws(HoldfastError) -> Result {
    do throws(LMDBError) {
        return try body()
    } catch {
        throw HoldfastError(error)
    }
}

/// Runs `body`, which calls the failover state machine, and rethrows its `FailoverError` as a `HoldfastError`.
package func mappingFailoverErrors<Result>(_ body: () throws(FailoverError) -> Result) throws(HoldfastError) -> Result {
    do throws(FailoverError) {
        return try body()
    } catch {
        throw HoldfastError(error)
    }
}

/// Runs `body`, which decodes stored bytes, and rethrows its `FormatError` as a `HoldfastError` with the code
/// `damaged`.
///
/// `what`: The name of the data being decoded, such as "The superblock", with which the error message begins.
package func format<Result>(
    _ what: @autoclosure () -> String,
    _ body: () throws(FormatError) -> Result
) throws(HoldfastError) -> Result {
    do throws(FormatError) {
        return try body()
    } catch {
        throw HoldfastError(error, in: what())
    }
}

extension HoldfastError {
    /// The error for an invalid argument or setting.
    package static func invalid(field: String, _ message: String) -> Self {
        var error = Self(code: .invalidConfiguration, message: message)
        error.field = field
        return error
    }

    /// The error for a full disk of this machine; `details` says what happened, what is on disk and what to do.
    package static func diskFull(in directory: String?, _ details: ErrorText) -> Self {
        let place = directory.map { "in " + FileSystem.location(of: $0) } ?? "on the machine \(System.hostName)"
        return .full(nil, limit: .disk, "The disk is full \(place). \(details)")
    }

    /// Rewords the error for a full disk in the directory `path`, and returns any other error unchanged.
    package func rewordingDiskFull(in path: String, _ details: ErrorText) -> Self {
        guard isDiskFull else { return self }
        var explained = Self.diskFull(in: path, details).at(path)
        explained.systemCall = systemCall
        return explained
    }

    /// Converts an error of the failover state machine, keeping its message and details.
    package init(_ error: FailoverError) {
        let code: Code =
            switch error.code {
            case .unknownRegion: .unknownRegion
            case .noSecondaryAvailable: .noSecondaryAvailable
            case .illegalTransition: .illegalTransition
            case .replayPending: .replayPending
            case .needsResync: .needsResync
            case .staleEpoch: .staleEpoch
            case .invalidConfiguration: .invalidConfiguration
            default: .damaged
            }
        self.init(code: code, message: error.message, region: error.region)
        role = error.role
        state = error.state
        attempted = error.attempted
        count = error.count ?? error.currentEpoch
        field = error.field
    }

    /// Converts an LMDB status to an error whose code and message tell the caller how to recover.
    ///
    /// Every LMDB error is converted here.
    package init(_ error: LMDBError) {
        if error.isMapFull {
            self.init(
                code: .full,
                message: "The store's memory map is full. Deliver the queued writes, then run 'holdfast compact'."
            )
            limit = .map
        } else if error == .noAddressSpace {
            self.init(
                code: .full,
                message:
                    "The process has too little address space left to map the store; a quarter is kept for the heap. "
                    + "The store was not opened, and its data is unchanged. Close other stores, or raise the limit "
                    + "('ulimit -v')."
            )
            limit = .map
        } else if error.isDatabasesFull {
            self.init(
                code: .full,
                message: "The store has no LMDB table left, because too many regions were added and removed since it "
                    + "was opened. Restart the process, which frees the tables of the removed regions."
            )
            limit = .tables
        } else if error.isPanic {
            self.init(
                code: .poisoned,
                message: "LMDB refuses every call after an earlier failure. Close the store and open it again."
            )
        } else if error.isNumberTaken {
            self.init(
                code: .inUse,
                message:
                    "A process in another container reads the store through LMDB, and has the same process ID as this "
                    + "one (\(System.processID)). LMDB needs a different ID for each process. Nothing was changed. "
                    + "Stop the other process, or give the two different IDs: start one container with an init "
                    + "process, or run both in one PID namespace."
            )
        } else if error.isDamage {
            self.init(
                code: .damaged,
                message:
                    "The data file is damaged. Keep a copy of the directory. 'holdfast check STORE --level deep' names "
                    + "the damaged page, and 'holdfast recover STORE --to NEW' copies all readable data to a new store."
            )
            reason = .pages
        } else {
            self.init(SystemError(call: error.call, number: error.status, path: ""))
        }
        systemCall = error.description
    }

    /// Converts an `errno` to an error whose code and message tell the caller how to recover.
    ///
    /// Every system error is converted here.
    package init(_ error: SystemError) {
        switch error.number {
        case 1, 13:
            self.init(
                code: .notPermitted,
                message: "The system denied access. Run as the user who owns the store, or grant the permission."
            )
        case 30:
            self.init(
                code: .notPermitted,
                message:
                    "The file system is mounted read-only. Nothing was changed. Mount it for writing, or use a path "
                    + "where it is mounted for writing. Linux also makes a file system read-only after a disk error: "
                    + "see 'dmesg'."
            )
            reason = .readOnly
        case 2, 20: self.init(code: .notFound, message: "There is no such file or directory.")
        case 28, 122:
            // LMDB's errors have no path. Their callers know the directory, and add it with `rewordingDiskFull`.
            let directory = FileSystem.isDirectory(error.path) ? error.path : FileSystem.parent(of: error.path)
            self = .diskFull(in: error.path.isEmpty ? nil : directory, "Free space there, and try again.")
        case 27:
            self.init(
                code: .full,
                message:
                    "The file would exceed the process's limit on the size of files. Raise the limit ('ulimit -f')."
            )
            limit = .fileSize
        case 24:
            self.init(
                code: .ioFailed,
                message: "The process has too many open files. Close other stores, or raise the limit ('ulimit -n')."
            )
        default:
            self.init(
                code: .ioFailed,
                message: "A read or write failed. Check the disk and the kernel log ('dmesg'), then try again."
            )
        }
        systemCall = error.description
    }

    /// Converts an error of the page reader: a damaged data file, or a failed system call.
    package init(_ error: PageError) {
        if let system = error.system {
            self.init(system)
        } else {
            self.init(
                code: .damaged,
                text: "The data file is damaged: \(error). "
                    + "\("Stop, keep a copy of the directory, and run 'holdfast check --level deep'.", as: .advice)"
            )
            reason = .pages
        }
    }

    /// Converts a failure to decode stored bytes to an error with the code `damaged`.
    ///
    /// `what`: The name of the data being decoded, such as "The superblock", with which the error message begins.
    package init(_ error: FormatError, in what: String) {
        self.init(
            code: .damaged,
            message: "\(what): \(error.description). Keep a copy of the store and run 'holdfast check --level full'."
        )
    }
}
