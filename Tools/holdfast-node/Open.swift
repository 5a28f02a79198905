// Unsafe: `open` takes a C string, whose pointer is forwarded and not retained. The function cannot be in
// `HoldfastPlatform`, because it would then replace `open` in every application that uses the library.

import HoldfastPlatform

/// Replaces the C library's `open` in this process, so that the node survives a shortage of file descriptors.
@c(open) public func replacementOfOpen(_ path: UnsafePointer<CChar>, _ flags: CInt, _ mode: UInt32) -> CInt {
    unsafe FileDescriptors.openForDispatch(path, flags, mode)
}
