private import HoldfastPlatform

extension PageFile {
    /// Rewrites the meta pages of a compact copy by LMDB, so that its last commit has the number `transaction`.
    ///
    /// LMDB numbers the copy 1, and leaves an empty database in the other meta page. Here both pages get the data, so
    /// that damage to one of them loses nothing.
    package func renumberCompactCopy(as transaction: UInt64) throws(PageError) {
        // The transaction's number is the last field of a meta page.
        let fields = try bytes(of: 1).prefix(Meta.size - 8).dropFirst(Page.headerSize)
        for number in [transaction - 1, transaction] {
            let meta = Array(fields) + (0..<8).map { UInt8(truncatingIfNeeded: number >> (8 * $0)) }
            do throws(SystemError) {
                try file.write(meta.span, at: Int64(Int(number & 1) * pageSize + Page.headerSize))
            } catch {
                throw PageError(error)
            }
        }
    }
}
