// Builds the errors and the responses that the host owns.
// Unsafe: each is one block from `malloc`, so that `holdfast_free` releases all of it.

internal import CHoldfast
private import Glibc
internal import HoldfastCore
private import HoldfastTextFormats

/// Runs `body`, and returns a copy of its error; nil if it succeeds.
///
/// In the child of a later fork, it returns an error at once, because any Swift code could deadlock; see `fork.c`.
func reporting(_ body: () throws(HoldfastError) -> Void) -> CError? {
    if holdfast_lacks_threads() { return unsafe holdfast_new_fork_error() }
    do {
        try body()
        return nil
    } catch {
        return unsafe newError(ControlMessage(error))
    }
}

func newText(_ utf8: some Collection<UInt8>) -> UnsafeMutablePointer<CChar> {
    var place = unsafe allocate(utf8.count + 1)
    return unsafe store(utf8, advancing: &place)
}

/// Copies a message of the kind `error`.
func newError(_ response: ControlMessage) -> CError {
    let error = response.members.json
    guard let code = error.members?["code"]?.stringValue?.utf8, let text = error.members?["message"]?.stringValue else {
        preconditionFailure("an error has no code or no message: \(error.line)")
    }
    // A host may log only the message, which does not name the file.
    let systemCall = error.members?["systemCall"]?.stringValue.map { " [\($0)]" } ?? ""
    let message = printable(text + systemCall, keepingLines: true).utf8
    let json = error.line.utf8
    let headerSize = unsafe MemoryLayout<holdfast_error>.size
    let block = unsafe allocate(headerSize + [code, message, json].reduce(0) { $0 + $1.count + 1 })
    var place = unsafe block + headerSize
    let header = unsafe holdfast_error(
        code: store(code, advancing: &place),
        message: store(message, advancing: &place),
        json: store(json, advancing: &place)
    )
    return unsafe block.initializeMemory(as: holdfast_error.self, repeating: header, count: 1)
}

private func allocate(_ size: Int) -> UnsafeMutableRawPointer {
    // An error would need memory too, and NULL means success. Swift also ends the process if an allocation fails.
    guard let block = unsafe malloc(size) else { fatalError("there is no memory for a result of \(size) bytes") }
    return unsafe block
}

/// Writes a text and its terminating zero at `place`, and returns its address.
private func store(_ utf8: some Collection<UInt8>, advancing place: inout UnsafeMutableRawPointer)
    -> UnsafeMutablePointer<CChar>
{
    let text = unsafe place.initializeMemory(as: CChar.self, repeating: 0, count: utf8.count + 1)
    unsafe UnsafeMutableRawBufferPointer(start: place, count: utf8.count).copyBytes(from: utf8)
    unsafe place += utf8.count + 1
    return unsafe text
}
