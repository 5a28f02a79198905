import HoldfastCore
import HoldfastLMDB
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastToolOptions
import HoldfastZstd

/// Runs the checks of `holdfast doctor` on one store, and collects their results.
struct Diagnostics {
    enum Verdict: String {
        case ok, warn, fail
    }

    struct Result {
        var verdict: Verdict
        var check: String
        var message: String
        var action: String?
        var status = ExitStatus.other
    }

    let store: String
    /// The process that has the store open for writing; nil if there is none.
    var holder: String?
    /// Whether the disk is too full for appends.
    private(set) var isDiskFull = false
    private(set) var results: [Result] = []

    private static let freeBytesLow: UInt64 = 256 << 20
    private static let freeBytesNone: UInt64 = 4 << 20

    mutating func addFinding(
        _ verdict: Verdict,
        check: String,
        message: String,
        action: String? = nil,
        status: ExitStatus = .other
    ) {
        results.append(Result(verdict: verdict, check: check, message: message, action: action, status: status))
    }

    /// Runs the checks that do not open the store.
    mutating func checkEnvironment() {
        checkStoreFiles()
        checkPermissions()
        checkOwners()
        checkFileSystem()
        if let free = try? FileSystem.freeBytes(at: store) {
            let text = "\(bytesText(free)) are free."
            isDiskFull = free < Self.freeBytesNone
            if isDiskFull {
                addFinding(
                    .fail,
                    check: "free space",
                    message: text,
                    action: "Free disk space: appends fail, and acknowledgements may fail next."
                )
            } else if free < Self.freeBytesLow {
                addFinding(
                    .warn,
                    check: "free space",
                    message: text,
                    action: "Free disk space, or deliver the queued writes."
                )
            } else {
                addFinding(.ok, check: "free space", message: text)
            }
        }
        do throws(SystemError) {
            holder = try DirectoryLock.exclusiveHolder(of: store).map(Advice.owner)
            if let holder {
                addFinding(
                    .ok,
                    check: "lock",
                    message: "A process has the store open; LOCK was last written by \(holder)."
                )
            } else {
                checkLastShutdown()
            }
        } catch {
            addFinding(
                .warn,
                check: "lock",
                message: "LOCK cannot be read: \(error.description).",
                action: "Run as the store's owner."
            )
        }
        checkAddressSpace()
        let libraries = "LMDB \(HoldfastLMDB.Environment.version), zstd \(FrameCodec.version)"
        do throws(HoldfastError) {
            try DataFile.checkLibrary()
            addFinding(.ok, check: "versions", message: "holdfast \(programVersion), \(libraries).")
        } catch {
            addFinding(.fail, check: "versions", message: error.message)
        }
    }

    private mutating func checkLastShutdown() {
        let shutdown = LastShutdown(of: store)
        let message = "No process has the store open. Last shutdown: \(shutdown.text)."
        guard shutdown == .unclean else { return addFinding(.ok, check: "lock", message: message) }
        let action =
            "A crash alone needs no repair, but keep all files of the directory together. To look for damage, run: "
            + "holdfast check \(shellQuoted(store)) --level deep"
        addFinding(.warn, check: "lock", message: message, action: action)
    }

    /// Reports `lock.mdb` or `reserve` if it is a symbolic link or a directory instead of a regular file.
    private mutating func checkStoreFiles() {
        for name in ["lock.mdb", "reserve"] {
            let file = "\(store)/\(name)"
            if FileSystem.isLink(file) {
                let message = "'\(file)' is a symbolic link, so the store cannot be opened."
                addFinding(.fail, check: "files", message: message, action: "Run: rm \(shellQuoted(file))")
            } else if FileSystem.isDirectory(file) {
                let (verdict, effect): (Verdict, String) =
                    name == "reserve"
                    ? (.warn, "no space is reserved for acknowledgements on a full disk")
                    : (.fail, "the store cannot be opened")
                let action = "Move it away; the file is created again when the store is opened."
                addFinding(verdict, check: "files", message: "'\(file)' is a directory, so \(effect).", action: action)
            }
        }
    }

    private mutating func checkFileSystem() {
        func report(_ verdict: Verdict, _ message: String, _ action: String? = nil) {
            addFinding(verdict, check: "file system", message: message, action: action)
        }
        let kind = try? FileSystem.kind(at: store)
        switch kind {
        case .local: report(.ok, "A local disk.")
        case .overlay(let name):
            report(
                .warn,
                "The store is on \(name).",
                "Move it to a separate volume, so that it survives the container."
            )
        case .program(let name):
            let action = "Keep it there only if the underlying disk is local to this machine."
            report(.warn, "The store is on a FUSE file system (\(name)).", action)
        case .network(let name):
            let action = "Move it to a local disk." + (kind?.trustAdvice ?? "")
            report(.fail, "The store is on \(name), where file locks are not reliable.", action)
        case nil: report(.warn, "Its type is unknown.")
        }
        if FileSystem.isReadOnly(at: store) {
            report(
                .warn,
                "It is mounted read-only: the store can be read, but not written through this path.",
                "If that is not intended, check the disk for errors ('dmesg'), then mount it for writing."
            )
        }
    }

    /// Reports a store on btrfs whose files were created with copy-on-write, which cannot be disabled afterwards.
    private mutating func checkCopyOnWrite() {
        let lockFile = store + "/lock.mdb"
        guard [store + "/" + DataFile.name, lockFile].contains(where: FileSystem.hasBtrfsCopyOnWrite) else { return }
        let directory = shellQuoted(store)
        // btrfs refuses `+C` until a setting for or against compression has been removed, in a call of its own.
        addFinding(
            .warn,
            check: "copy-on-write",
            message:
                "btrfs needs new space for each write to this store, so a full disk can crash its process with SIGBUS.",
            action:
                "Stop every process that uses the store, then run: chattr -c -m \(directory) && chattr +C \(directory) "
                + "&& holdfast compact \(directory) --in-place --yes && rm -f \(shellQuoted(lockFile))"
        )
    }

    /// Checks `ulimit -v`, because LMDB maps the data file into the address space.
    private mutating func checkAddressSpace() {
        guard let bytes = VirtualMemory.limitBytes.map({ UInt64($0) }) else {
            return addFinding(.ok, check: "address space", message: "Not limited.")
        }
        let limited = "Limited to \(bytesText(bytes)); stores can use at most three quarters of that."
        if bytes > UInt64(StoreLimits.mapSizeBytes) {
            addFinding(.ok, check: "address space", message: "\(bytesText(bytes)) may be used.")
        } else {
            addFinding(.warn, check: "address space", message: limited, action: "Raise ulimit -v.")
        }
    }

    private mutating func checkLimits(_ health: Health) {
        for text in health.regions.compactMap(\.deadLetterSpace) {
            addFinding(
                .warn,
                check: ProblemKind.deadLetterSpace.rawValue,
                message: text,
                action: "Use 'holdfast dlq' for that."
            )
        }
        guard let use = health.totalPressure, use >= ProblemKind.limitUseMax else { return }
        addFinding(
            .warn,
            check: ProblemKind.totalLimit.rawValue,
            message: "A queue is at \(Int(min(use, 10) * 100)) % of what the total limit leaves it.",
            action: "Deliver the queued writes, or raise the limit with 'holdfast region limits'."
        )
    }

    /// Opens the store for reading, and checks its contents.
    mutating func checkContents() {
        do throws(HoldfastError) {
            let place = StoreLocation(store)
            let reader = try place.openReader()
            let size = try reader.size()
            let found = place.isRemote ? "The node can read it" : "Both meta pages are valid, and the file is complete"
            addFinding(.ok, check: "data file", message: "\(found) (\(bytesText(size))).")
            checkUnqueued(try reader.superblock().unqueued, try? reader.state())
            let (state, health) = try reader.withSnapshot { (view) throws(HoldfastError) in
                let state = try StoreState(view)
                return (state, try Health(view, state.machine, now: state.now))
            }
            let superblock = state.superblock
            addFinding(
                .ok,
                check: "format",
                message:
                    "Format \(superblock.version), store \(superblock.store), made \(timeText(superblock.created))."
            )
            if superblock.isIncomplete {
                addFinding(
                    .fail,
                    check: "load",
                    message: "This store's load did not finish.",
                    action: "Load again into a new directory.",
                    status: .damaged
                )
            }
            if let made = superblock.backedUp {
                addFinding(
                    .ok,
                    check: "backup",
                    message:
                        "This is a backup, made \(timeText(made)). It can be read like a store, but never changes.",
                    action: "To create a store from it, run: holdfast restore \(shellQuoted(store)) --to "
                        + "\(Advice.siblingPath(store, "-restored")) --yes"
                )
            }
            if superblock.backedUp == nil, PlugSnapshot.opened == nil { try checkCommandVersion(reader) }
            if superblock.backedUp == nil { checkFreePages(reader, fileBytes: UInt64(size)) }
            if !place.isRemote, superblock.backedUp == nil, PlugSnapshot.opened == nil { checkCopyOnWrite() }
            if !place.isRemote { checkClock(state) }
            if !place.isRemote { checkLimits(health) }
            if !place.isRemote, !superblock.isIncomplete { checkData(reader) }
            examineRegions(state, health, reader)
        } catch {
            let failure = Failure(error)
            addFinding(
                .fail,
                check: "data file",
                message: failure.message,
                action: failure.next.map { "Run: \($0)" },
                status: failure.status
            )
        }
    }
}
