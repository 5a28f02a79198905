#if Server
import ArgumentParser
import Glibc
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// The error with which a subcommand ends: its message, and the exit code that `holdfast` has for the same cause.
struct Failure: Error, Equatable {
    let status: ExitStatus
    let message: String

    init(_ status: ExitStatus, _ message: String) { (self.status, self.message) = (status, printable(message)) }

    init(_ error: any Error) {
        switch error {
        case let error as Failure: self = error
        case let error as HoldfastError: self.init(error.status, "\(error)")
        case let error as SystemError: self.init(HoldfastError(error))
        case let error as ValidationError: self.init(.usage, error.message)
        case let error as ListenFailure:
            // A port that is in use, or an address that the machine does not have yet, can become available.
            let status: ExitStatus = error.number == EACCES ? .notPermitted : .inUse
            self.init(status, "\(error) Check the address, and whether another process uses it.")
        default: self.init(.other, "\(error)")
        }
    }
}
#endif
