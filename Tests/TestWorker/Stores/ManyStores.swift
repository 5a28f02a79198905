import Glibc
import Holdfast

/// `many DIRECTORY COUNT HEAP_MIB` opens stores with the default map size, as a service with one store per tenant does.
///
/// It stops at the first store that is refused. With all stores still open, it allocates memory, and writes to each
/// store. It prints the number of stores, and then the refusal if there was one.
func openManyStores(_ arguments: [String]) async throws {
    guard arguments.count == 3, let count = Int(arguments[1]), let heapMiB = Int(arguments[2]) else { return usage() }
    var controllers: [RegionFailoverController] = []
    var refusal: HoldfastError?
    while controllers.count < count, refusal == nil {
        do throws(HoldfastError) {
            let controller = try await RegionFailoverController.create(
                at: "\(arguments[0])/\(controllers.count)",
                configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
                options: StoreOptions(acknowledgeReserveBytes: 64 << 10, logger: .silent)
            )
            controllers.append(controller)
        } catch {
            refusal = error
        }
    }
    // The runtime ends the process if there is no address space for this. The pages are never touched.
    let heap = (0..<heapMiB / 16).map { _ in
        var piece: [UInt8] = []
        piece.reserveCapacity(16 << 20)
        return piece
    }
    var written = 0
    for controller in controllers {
        try await controller.append(key: "k", value: "v", to: "eu")
        written += try await Int(controller.pendingCount(for: "eu"))
    }
    print(written)
    if let refusal { print(refusal.code, refusal.field ?? "-", refusal.message) }
    withExtendedLifetime((heap, controllers)) { exit(0) }
}
