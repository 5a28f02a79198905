// Checks the arguments of the C functions, and copies them into Swift values.
// Unsafe: only the caller can ensure that a pointer is valid for its size.

internal import CHoldfast
internal import HoldfastCore
private import HoldfastTextFormats

extension HoldfastError {
    static func invalidArgument(_ cause: String) -> Self {
        Self(code: .malformedRequest, message: "The call is invalid: \(cause). Nothing was changed. See holdfast.h.")
    }
}

func check(index: UInt64, isEmpty: Bool) throws(HoldfastError) {
    guard index > 0 || isEmpty else { throw .invalidArgument("'index' is 0, which only an empty entry may have") }
}

/// Copies a text that must not be empty.
func text(_ pointer: CText?, _ name: StaticString) throws(HoldfastError) -> String {
    guard let pointer = unsafe pointer else { throw .invalidArgument("'\(name)' is NULL") }
    guard let text = unsafe String(validatingCString: pointer) else { throw .invalidArgument("'\(name)' is not UTF-8") }
    guard !text.isEmpty else { throw .invalidArgument("'\(name)' is empty") }
    return text
}

func bytes(_ pointer: UnsafeRawPointer?, _ size: Int, _ name: StaticString) throws(HoldfastError) -> [UInt8] {
    try unsafe Array(buffer(pointer?.assumingMemoryBound(to: UInt8.self), size, name))
}

private func buffer<Element>(_ start: UnsafePointer<Element>?, _ count: Int, _ name: StaticString) throws(HoldfastError)
    -> UnsafeBufferPointer<Element>
{
    // Swift imports `size_t` as signed, so this finds a negative number that was passed as a size.
    guard count >= 0 else { throw .invalidArgument("'\(name)' has the impossible size \(UInt(bitPattern: count))") }
    guard unsafe start != nil || count == 0 else { throw .invalidArgument("'\(name)' is NULL, but its size is not 0") }
    return unsafe UnsafeBufferPointer(start: start, count: count)
}

func newWrites(_ start: UnsafePointer<holdfast_write>?, _ count: Int) throws(HoldfastError) -> [NewWrite] {
    try unsafe buffer(start, count, "writes").map { (write) throws(HoldfastError) in
        let kind: OutstandingWrite.Kind
        switch unsafe Int(write.kind) {
        case HOLDFAST_PUT: kind = .put
        case HOLDFAST_DELETE: kind = .delete
        case let other: throw .invalidArgument("a write has the unknown 'kind' \(other)")
        }
        guard unsafe write.flags == 0 else { throw .invalidArgument("the 'flags' of a write are not 0") }
        return try unsafe NewWrite(
            key: bytes(write.key, write.key_size, "key"),
            kind: kind,
            value: bytes(write.value, write.value_size, "value"),
            timestamp: write.timestamp_ms == 0 ? nil : Timestamp(milliseconds: write.timestamp_ms),
            clock: bytes(write.clock, write.clock_size, "clock")
        )
    }
}

/// The regions of an append.
struct RegionList {
    private(set) var valid: [RegionID] = []
    /// The error for the first name that no region can have.
    private(set) var invalidName: HoldfastError?

    init(_ start: UnsafePointer<CText?>?, _ count: Int) throws(HoldfastError) {
        let names = try unsafe buffer(start, count, "regions")
        valid.reserveCapacity(count)
        for index in 0..<count {
            let name = unsafe names[index].map { unsafe String(cString: $0) } ?? ""
            do throws(FailoverError) {
                valid.append(try RegionID(name))
            } catch {
                invalidName = invalidName ?? HoldfastError(code: .unknownRegion, message: printable(error.message))
            }
        }
    }
}
