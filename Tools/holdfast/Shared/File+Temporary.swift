import Glibc
import HoldfastPlatform

extension File {
    /// Creates a file without a name, which disappears with the process, however that ends.
    static func temporary(in directory: String) throws(SystemError) -> File {
        let file = try File("\(directory)/holdfast-\(UInt64.random(in: 0...(.max)))", O_RDWR | O_CREAT | O_EXCL)
        try FileSystem.remove(file.path)
        return file
    }
}
