// Unsafe: a `holdfast_plug *` is the address of a `Handle`, which is never released.

private import CHoldfast
private import Dispatch
private import Glibc
internal import HoldfastCore
private import HoldfastPlatform
private import RaftApply

/// The host's reference to a member.
///
/// It outlives the member, because a host that closes the plug to interrupt a waiting thread cannot know whether that
/// thread is inside its call, or just about to make the next one.
final class Handle: Sendable {
    /// Keeps the handles alive, in a way that leak checkers accept.
    private static let all = Lock<[Handle]>([])

    private let member: Lock<Member?>
    /// The calls in progress, including the one that closes the member.
    private let calls = DispatchGroup()

    private let usesTLS: Bool

    private init(_ member: Member) { (self.member, usesTLS) = (Lock(member), member.usesTLS) }

    static func register(_ member: Member) -> OpaquePointer {
        let handle = Handle(member)
        all.withLock { all in
            if all.isEmpty { atexit { if !holdfast_lacks_threads() { Handle.syncAll() } } }
            // Exit handlers run in reverse order, and a later member may be the first that registers one for TLS.
            if all.isEmpty || member.usesTLS && !all.contains(where: \.usesTLS) {
                atexit { if !holdfast_lacks_threads() { Callbacks.closeAllForExit() } }
            }
            all.append(handle)
        }
        return unsafe OpaquePointer(Unmanaged.passUnretained(handle).toOpaque())
    }

    /// Syncs the members that are open at an orderly exit, so that their hosts need not repeat any call.
    private static func syncAll() {
        let open = all.withLock { $0 }.filter { $0.member.withLock { $0 != nil } }
        guard !open.isEmpty else { return }
        let done = DispatchSemaphore(value: 0)
        let thread: Void? = try? startThread(name: "holdfast-exit") {
            for handle in open { try? handle.withMember { (member) throws(HoldfastError) in try member.plug.sync() } }
            done.signal()
        }
        // A disk that hangs must not keep the process from ending.
        if thread != nil { _ = done.wait(timeout: .now() + .seconds(2)) }
    }

    static func of(_ plug: OpaquePointer?) throws(HoldfastError) -> Handle {
        guard let plug = unsafe plug else { throw .invalidArgument("'plug' is NULL") }
        return unsafe Unmanaged<Handle>.fromOpaque(UnsafeRawPointer(plug)).takeUnretainedValue()
    }

    func withMember(_ body: (Member) throws(HoldfastError) -> Void) throws(HoldfastError) {
        guard let member = enter(isLast: false) else { throw .memberClosed }
        defer { calls.leave() }
        try body(member)
    }

    func close() {
        // Waiting here would deadlock. Returning would let the host free contexts that callbacks still use.
        guard !Callbacks.isInside else { fatalError("holdfast_close was called in a callback, for which it must wait") }
        if let member = enter(isLast: true) {
            member.close()
            calls.leave()
        }
        calls.wait()
    }

    private func enter(isLast: Bool) -> Member? {
        member.withLock { member in
            if member != nil { calls.enter() }
            return isLast ? member.take() : member
        }
    }
}

extension HoldfastError {
    static let memberClosed = Self(code: .closed, message: "The plug was closed by holdfast_close.")
}
