package import HoldfastPlatform

/// A key-value pair found in a leaf page, anywhere in the file.
package struct SalvagedPair: Sendable {
    package var key: [UInt8]
    /// The value, which has not been verified and may be damaged.
    package var value: [UInt8]

    package init(key: [UInt8], value: [UInt8]) {
        self.key = key
        self.value = value
    }
}

extension PageFile {
    /// Opens a file for recovery, even if both meta pages are destroyed.
    ///
    /// Without a meta page, the page size is inferred: each page stores its own number, so the size at which the most
    /// headers match their offsets is chosen. Unreadable sectors are returned as zeros. A file without any valid page is
    /// opened too, because the journal may still have writes.
    ///
    /// - Throws: ``PageError`` if the file cannot be read.
    package static func salvaging(_ file: File) throws(PageError) -> PageFile {
        if let whole = try? PageFile(file, isSalvaging: true) { return whole }
        var best: (size: Int, fits: Int)?
        for size in [4096, 8192, 16_384, 32_768, 65_536, 2048, 1024, 512] {
            let candidate = PageFile(salvaging: file, pageSize: size)
            let pages = try candidate.pages()
            // Sample the headers of a few thousand pages, evenly distributed over the file.
            let step = max(1, pages / 4096)
            var fits = 0
            for page in stride(from: 2, to: pages, by: Int(step)) {
                let header = try candidate.header(of: page)
                if header.number == page, [1, 2, 4].contains(header.flags) { fits += 1 }
            }
            if fits > (best?.fits ?? 0) { best = (size, fits) }
        }
        return PageFile(salvaging: file, pageSize: best?.size ?? 4096)
    }

    /// Calls `body` with each readable pair of the leaf page `number`, even if other parts of the page are damaged.
    ///
    /// A page that is not a leaf has no pairs. Each node is decoded independently. An overflow value is read
    /// only if its size is at most `valueMax` bytes, so that a damaged size cannot cause a huge read.
    ///
    /// `wanted`: The only key to read; nil for all.
    package func forEachPair(
        ofLeaf number: UInt64,
        of wanted: [UInt8]? = nil,
        valueMax: Int,
        _ body: (SalvagedPair) -> Void
    ) throws(PageError) {
        let bytes = try bytes(of: number)
        let page = bytes.span
        guard page.count == pageSize, page.little64(at: 0) == number,
            page.little16(at: 10) == PageKind.leaf.rawValue
        else { return }
        for node in nodeOffsets(ofLeaf: page) {
            let size = Int(page.little32(at: node))
            let flags = page.little16(at: node + 4)
            let start = node + 8 + Int(page.little16(at: node + 6))
            guard start > node + 8, start <= pageSize else { continue }
            guard wanted?.elementsEqual(bytes[(node + 8)..<start]) ?? true else { continue }
            let key = Array(bytes[(node + 8)..<start])
            if flags == 0, size <= pageSize - start {
                body(SalvagedPair(key: key, value: Array(bytes[start..<(start + size)])))
            } else if flags == 1, size <= valueMax, start + 8 <= pageSize,
                let value = try overflowValue(at: page.little64(at: start), size: size)
            {
                body(SalvagedPair(key: key, value: value))
            }
        }
    }

    /// Reads the overflow pages that begin at page `number`, without the leaf that refers to them.
    ///
    /// Only the leaf has the value's length, so the result includes the unused rest of the last page. It is nil if no
    /// value of up to `valueMax` bytes begins at this page.
    package func paddedValue(at number: UInt64, valueMax: Int) throws(PageError) -> [UInt8]? {
        let header = try header(of: number)
        guard header.number == number, header.flags == PageKind.overflow.rawValue,
            (1...PageFile.overflowPages(valueMax, pageSize: pageSize)).contains(Int(header.pages))
        else { return nil }
        return try overflowValue(at: number, size: Int(header.pages) * pageSize - Page.headerSize)
    }

    /// Returns the offsets of a leaf page's nodes.
    ///
    /// In an intact page, the nodes are contiguous from the end of the free space to the end of the page, so they can
    /// be enumerated by their lengths. That result is used if it ends exactly at the end of the page, and agrees with
    /// either the header's count or the pointer array. It finds every node even if the count is too small. Otherwise
    /// only the pointer array is used, because the rest of the page may hold stale data.
    private func nodeOffsets(ofLeaf page: Span<UInt8>) -> [Int] {
        let count = max(0, min(Int(page.little16(at: 12)), pageSize) - Page.headerSize) / 2
        func named(_ count: Int) -> [Int] { (0..<count).map { Int(page.little16(at: Page.headerSize + 2 * $0)) } }
        var (filling, next) = ([Int](), Int(page.little16(at: 14)))
        while next >= Page.headerSize, next & 1 == 0, next + Page.nodeHeaderSize <= pageSize {
            filling.append(next)
            next += Page.nodeSize(page, at: next, isLeaf: true)
        }
        let isFilled = next == pageSize && (filling.first ?? 0) >= Page.headerSize + 2 * filling.count
        if isFilled, filling.count == count || filling == named(filling.count).sorted() { return filling }
        return named(count).filter { $0 >= Page.headerSize + 2 * count && $0 + Page.nodeHeaderSize <= pageSize }
    }

    private func overflowValue(at first: UInt64, size: Int) throws(PageError) -> [UInt8]? {
        let count = PageFile.overflowPages(size, pageSize: pageSize)
        let end = try pages()
        guard first >= 2, first < end, UInt64(count) <= end - first else { return nil }
        let bytes = try bytes(of: first, count: count)
        guard bytes.count >= Page.headerSize + size else { return nil }
        return Array(bytes[Page.headerSize..<(Page.headerSize + size)])
    }
}
