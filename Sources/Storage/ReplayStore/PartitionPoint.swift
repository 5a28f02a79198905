extension RandomAccessCollection where Index == Int {
    /// Returns the first index at which `isBehind` is true, by binary search; it must also be true for all later
    /// elements.
    package func partitionPoint(_ isBehind: (Element) -> Bool) -> Int {
        var (low, high) = (startIndex, endIndex)
        while low < high {
            let middle = (low + high) / 2
            if isBehind(self[middle]) { high = middle } else { low = middle + 1 }
        }
        return low
    }
}
