#if Etcd
internal import GRPCCore
internal import HoldfastEtcdProtocol
internal import SwiftProtobuf

/// A method of etcd's gRPC interface.
struct Method<Request: Message, Reply: Message>: Sendable {
    let descriptor: MethodDescriptor
    /// Reads the cluster ID in a reply; nil if this client does not need that of the method.
    let clusterID: (@Sendable (Reply) -> UInt64)?

    init(
        _ service: String,
        _ name: String,
        _ type: MethodDescriptor.RPCType = .unary,
        clusterID: (@Sendable (Reply) -> UInt64)? = nil
    ) {
        self.clusterID = clusterID
        descriptor = MethodDescriptor(fullyQualifiedService: "etcdserverpb.\(service)", method: name, type: type)
    }
}

extension Method where Request == WireRangeRequest, Reply == WireRangeResponse {
    static var range: Self { Self("KV", "Range") { $0.header.clusterID } }
}

extension Method where Request == WireTxnRequest, Reply == WireTxnResponse {
    static var transact: Self { Self("KV", "Txn") { $0.header.clusterID } }
}

extension Method where Request == WireDeleteRangeRequest, Reply == WireDeleteRangeResponse {
    static var delete: Self { Self("KV", "DeleteRange") }
}

extension Method where Request == WireCompactionRequest, Reply == WireCompactionResponse {
    static var compact: Self { Self("KV", "Compact") }
}

extension Method where Request == WireWatchRequest, Reply == WireWatchResponse {
    static var watch: Self { Self("Watch", "Watch", .bidirectionalStreaming) }
}

extension Method where Request == WireLeaseGrantRequest, Reply == WireLeaseGrantResponse {
    static var grantLease: Self { Self("Lease", "LeaseGrant") }
}

extension Method where Request == WireLeaseRevokeRequest, Reply == WireLeaseRevokeResponse {
    static var revokeLease: Self { Self("Lease", "LeaseRevoke") }
}

extension Method where Request == WireLeaseKeepAliveRequest, Reply == WireLeaseKeepAliveResponse {
    static var renewLease: Self { Self("Lease", "LeaseKeepAlive", .bidirectionalStreaming) }
}

extension Method where Request == WireDefragmentRequest, Reply == WireDefragmentResponse {
    static var defragment: Self { Self("Maintenance", "Defragment") }
}

extension Method where Request == WireMemberListRequest, Reply == WireMemberListResponse {
    static var listMembers: Self { Self("Cluster", "MemberList") }
}

extension Method where Request == WireAuthenticateRequest, Reply == WireAuthenticateResponse {
    static var authenticate: Self { Self("Auth", "Authenticate") }
}
#endif
