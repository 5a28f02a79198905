// The functions of holdfast.h, which documents them. The compiler checks each signature against that header.
// Unsafe: only the caller can ensure that a pointer is valid. No function keeps one after it has returned.
// swift-format-ignore-file: AlwaysUseLowerCamelCase, AllPublicDeclarationsHaveDocumentation

public import CHoldfast
internal import Glibc
internal import HoldfastCore
private import HoldfastPlatform
internal import RaftApply

public typealias CError = UnsafeMutablePointer<holdfast_error>
public typealias CText = UnsafePointer<CChar>

/// A pointer is not `Sendable`, but all threads can share this one, because its text is never changed or released.
nonisolated(unsafe) private let versionText = unsafe strdup(programVersion)

@c @implementation public func holdfast_free(_ pointer: UnsafeMutableRawPointer?) { unsafe free(pointer) }

@c @implementation public func holdfast_version() -> CText? { unsafe UnsafePointer(versionText) }

@c @implementation public func holdfast_open(
    _ options: CText?,
    _ log: (@convention(c) (UInt, CInt, CText?) -> Void)?,
    _ context: UInt,
    _ plug: UnsafeMutablePointer<OpaquePointer?>?
) -> CError? {
    unsafe plug?.pointee = nil
    return unsafe reporting { () throws(HoldfastError) in
        guard let plug = unsafe plug else { throw .invalidArgument("'plug' is NULL") }
        try Callbacks.checkMayBlock()
        let options = try MemberOptions(parsing: try unsafe text(options, "options"))
        var output: HostLog.Output?
        if let log = unsafe log { output = { level, line in unsafe log(context, level, line) } }
        unsafe plug.pointee = Handle.register(try Member.open(options, loggingTo: output))
    }
}

@c @implementation public func holdfast_close(_ plug: OpaquePointer?) {
    ignoringErrors { () throws(HoldfastError) in try unsafe Handle.of(plug).close() }
}

@c @implementation public func holdfast_connect(
    _ plug: OpaquePointer?,
    _ propose: (@convention(c) (UInt, UnsafeRawPointer?, Int, UInt64) -> Void)?,
    _ isLeading: (@convention(c) (UInt) -> Bool)?,
    _ context: UInt
) -> CError? {
    unsafe withMember(plug) { (member) throws(HoldfastError) in
        guard let propose = unsafe propose else { throw .invalidArgument("'propose' is NULL") }
        var leads: (@Sendable () -> Bool)?
        if let isLeading { leads = { isLeading(context) } }
        member.connect(isLeading: leads) { entry, ticket in unsafe propose(context, entry, entry.count, ticket) }
    }
}

@c @implementation public func holdfast_proposed(_ ticket: UInt64, _ outcome: CInt, _ reason: CText?) {
    ignoringErrors {
        guard outcome != HOLDFAST_COMMITTED else { return Tickets.complete(ticket, failure: nil) }
        let failure = HoldfastError(
            code: outcome == HOLDFAST_NOT_PROPOSED ? .logUnavailable : .outcomeUnknown,
            message: unsafe reason.map { unsafe String(cString: $0) } ?? "the proposal has failed"
        )
        Tickets.complete(ticket, failure: failure)
    }
}

@c @implementation public func holdfast_apply(
    _ plug: OpaquePointer?,
    _ index: UInt64,
    _ entry: UnsafeRawPointer?,
    _ size: Int
) -> CError? {
    unsafe withMember(plug) { (member) throws(HoldfastError) in
        try check(index: index, isEmpty: size == 0)
        member.plug.apply(try unsafe bytes(entry, size, "entry"), at: index)
        if let failure = member.plug.replica.stateMachine.failure { throw failure }
    }
}

@c @implementation public func holdfast_check_append(
    _ plug: OpaquePointer?,
    _ writes: UnsafePointer<holdfast_write>?,
    _ writeCount: Int,
    _ regions: UnsafePointer<CText?>?,
    _ regionCount: Int,
    _ time: UnsafeMutablePointer<Int64>?
) -> CError? {
    unsafe withMember(plug) { (member) throws(HoldfastError) in
        let writes = try unsafe newWrites(writes, writeCount)
        let regions = try unsafe RegionList(regions, regionCount)
        if let error = regions.invalidName { throw error }
        let now = try member.plug.checkAppend(writes, to: regions.valid)
        unsafe time?.pointee = now.milliseconds
    }
}

@c @implementation public func holdfast_apply_append(
    _ plug: OpaquePointer?,
    _ index: UInt64,
    _ time: Int64,
    _ writes: UnsafePointer<holdfast_write>?,
    _ writeCount: Int,
    _ regions: UnsafePointer<CText?>?,
    _ regionCount: Int
) -> CError? {
    unsafe withMember(plug) { (member) throws(HoldfastError) in
        try check(index: index, isEmpty: writeCount == 0 || regionCount == 0)
        let writes = try unsafe newWrites(writes, writeCount)
        let regions = try unsafe RegionList(regions, regionCount)
        try member.apply(appending: writes, to: regions, at: index, time: Timestamp(milliseconds: time))
    }
}

@c @implementation public func holdfast_begin_write(_ plug: OpaquePointer?, _ epoch: UnsafeMutablePointer<UInt64>?)
    -> CError?
{
    unsafe withMember(plug) { (member) throws(HoldfastError) in
        guard let keeper = member.keeper else { throw .invalidArgument("the plug has no option \"controller\"") }
        if let failure = member.plug.replica.stateMachine.failure { throw failure }
        let granted = try keeper.beginWriteNow()
        unsafe epoch?.pointee = granted
    }
}

@c @implementation public func holdfast_end_write(_ plug: OpaquePointer?) {
    ignoringErrors { () throws(HoldfastError) in try unsafe Handle.of(plug).withMember { $0.keeper?.endWrite() } }
}

@c @implementation public func holdfast_sync(_ plug: OpaquePointer?, _ index: UnsafeMutablePointer<UInt64>?) -> CError?
{
    unsafe withMember(plug) { (member) throws(HoldfastError) in
        try Callbacks.checkMayBlock()
        try member.plug.sync()
        unsafe index?.pointee = member.plug.durableIndex
    }
}

@c @implementation public func holdfast_snapshot(_ plug: OpaquePointer?, _ path: CText?) -> CError? {
    unsafe withMember(plug) { (member) throws(HoldfastError) in
        try Callbacks.checkMayBlock()
        try member.plug.snapshot(to: try unsafe text(path, "path"))
    }
}

@c @implementation public func holdfast_restore(_ plug: OpaquePointer?, _ path: CText?) -> CError? {
    unsafe withMember(plug) { (member) throws(HoldfastError) in
        try Callbacks.checkMayBlock()
        try member.plug.restore(from: try unsafe text(path, "path"))
    }
}

@c @implementation public func holdfast_copy_for_rollback(_ path: CText?, _ copy: CText?, _ epoch: UInt64) -> CError? {
    unsafe reporting { () throws(HoldfastError) in
        try Callbacks.checkMayBlock()
        try unsafe RaftPlug.copyForRollback(text(path, "path"), to: text(copy, "copy"), epochSeen: epoch)
    }
}

@c @implementation public func holdfast_call(
    _ plug: OpaquePointer?,
    _ request: CText?,
    _ response: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?
) -> CError? {
    unsafe response?.pointee = nil
    var refusal: CError?
    let error = unsafe withMember(plug) { (member) throws(HoldfastError) in
        try Callbacks.checkMayBlock()
        let request = try ControlMessage(decoding: ArraySlice(try unsafe text(request, "request").utf8))
        let answer = try member.respond(to: request)
        if answer.kind == "error" {
            unsafe refusal = newError(answer)
        } else {
            unsafe response?.pointee = newText(answer.encodedForLink.dropFirst("ok ".utf8.count))
        }
    }
    return unsafe error ?? refusal
}

/// Replaces the function with which Swift's runtime would install its signal handlers when the library is loaded.
///
/// `Tools/build-library` makes the linker redirect that call here.
@c public func __wrap__swift_installCrashHandler() -> CInt { 0 }

/// Replaces `open` within the library, by the same redirection.
@c public func __wrap_open(_ path: CText, _ flags: CInt, _ mode: UInt32) -> CInt {
    unsafe FileDescriptors.openForDispatch(path, flags, mode)
}

/// Like `reporting`, including its check for a forked child, for a C function that cannot return an error.
private func ignoringErrors(_ body: () throws(HoldfastError) -> Void) { unsafe free(reporting(body)) }

private func withMember(_ plug: OpaquePointer?, _ body: (Member) throws(HoldfastError) -> Void) -> CError? {
    unsafe reporting { () throws(HoldfastError) in try unsafe Handle.of(plug).withMember(body) }
}
