// Unsafe: getrlimit fills a structure through a pointer that is valid for the call. madvise gets only the bounds of a
// read-only file mapping, whose content it cannot change.

private import CHoldfastPlatform
private import Glibc

/// The virtual address space of this process.
package enum VirtualMemory {
    /// The size of the address space that the processor and the kernel provide, such as 128 TiB on x86-64.
    package static let addressableBytes: Int = {
        // The kernel puts the initial stack near the end of the address space, whose size is a power of two.
        let stack = holdfast_initial_stack()
        return 1 << min(stack.bitWidth - stack.leadingZeroBitCount, Int.bitWidth - 2)
    }()

    /// The limit that `ulimit -v` sets, `RLIMIT_AS`; nil if there is none.
    package static var limitBytes: Int? {
        var limit = rlimit()
        guard unsafe getrlimit(__rlimit_resource_t(UInt32(RLIMIT_AS.rawValue)), &limit) == 0 else { return nil }
        return Int(exactly: limit.rlim_cur)
    }

    /// The size of all mappings, which is what the limit applies to; 0 if `/proc` is not mounted.
    package static var mappedBytes: Int {
        let text = (try? File("/proc/self/statm", O_RDONLY).read(atMost: 128)) ?? []
        let pages = Int(String(decoding: text.prefix { $0 != UInt8(ascii: " ") }, as: UTF8.self)) ?? 0
        return pages * System.pageSize
    }

    /// Removes the pages of the read-only file mapping that contains `address` from the process's resident set.
    ///
    /// The pages stay in the page cache, and the next access maps them again. The call has no effect on any other kind
    /// of memory, whose content the kernel would discard, or if `/proc` is not mounted.
    package static func releaseFileMapping(containing address: UInt) {
        let maps = (try? File("/proc/self/maps", O_RDONLY).readAll()) ?? []
        for line in maps.split(separator: UInt8(ascii: "\n")) {
            let fields = line.split(separator: UInt8(ascii: " "), maxSplits: 2)
            guard fields.count == 3, fields[1].elementsEqual("r--s".utf8) else { continue }
            let bounds = String(decoding: fields[0], as: UTF8.self).split(separator: "-")
            guard bounds.count == 2, let start = UInt(bounds[0], radix: 16), let end = UInt(bounds[1], radix: 16),
                start <= address, address < end
            else { continue }
            _ = unsafe madvise(UnsafeMutableRawPointer(bitPattern: start), Int(end - start), MADV_DONTNEED)
        }
    }
}
