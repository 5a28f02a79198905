internal import HTTPTransport
internal import HoldfastCore
internal import HoldfastServerCore
internal import HoldfastTextFormats

// The handler of `/append`. `NodeAPI.respond(to:)` explains why its helpers are not inlined.

extension NodeAPI {
    /// Queues the writes in the body of a request.
    func append(_ request: APIRequest) async throws -> APIResponse {
        let (writes, decoder) = try Self.writes(in: request)
        let epoch = try request.query.number("epoch")
        guard request.query["except"] == nil else {
            return try await appendFromRegion(writes, decoder, epoch, request)
        }
        let regions = try request.query.regions()
        let target = try backend.requireTarget()
        guard request.via == nil, !decoder.hasOldWrites else {
            return try await appendDelivery(writes, decoder, via: request.via, to: regions) { requeue in
                try await target.append(writes, to: regions, ifEpoch: epoch, waitMilliseconds: 0, as: requeue)
            }
        }
        return Self.response(try await target.append(writes, to: regions, ifEpoch: epoch, waitMilliseconds: 0, as: nil))
    }

    /// Queues writes for all regions except their sender.
    @inline(never) private func appendFromRegion(
        _ writes: AppendWrites,
        _ decoder: InputWrites,
        _ epoch: UInt64?,
        _ request: APIRequest
    ) async throws -> APIResponse {
        guard request.query["region"] == nil else { throw BadRequest("Give either 'region' or 'except'.") }
        let (sender, commutes) = (try request.query.region("except"), try request.query.flag("commutes"))
        let target = try backend.requireTarget()
        let others = try target.regions(except: sender)
        return try await appendDelivery(writes, decoder, via: request.via, to: others) { requeue in
            try await target.append(
                writes,
                except: sender,
                commutes: commutes,
                ifEpoch: epoch,
                waitMilliseconds: 0,
                as: requeue
            )
        }
    }

    /// Queues writes that come from another queue with `append`, and checks that they are not in a loop.
    @inline(never) private func appendDelivery(
        _ writes: AppendWrites,
        _ decoder: InputWrites,
        via path: DeliveryPath?,
        to regions: [RegionID],
        _ append: (Requeue?) async throws -> [AppendReceipt]
    ) async throws -> APIResponse {
        let areEntries = decoder.hasOldWrites
        let receipts = try await loops.withLoopCheck(path, to: regions, of: backend) {
            try await append(areEntries ? Requeue() : nil)
        }
        if areEntries || path != nil, case .known(let known) = writes {
            for receipt in receipts { try await loops.checkIsNoReturn(known, receipt, of: backend) }
        }
        var response = Self.response(receipts)
        response.receipt = decoder.place
        return response
    }

    @inline(never) private static func response(_ receipts: [AppendReceipt]) -> APIResponse {
        .json(.array(receipts.map { $0.written }))
    }

    /// Parses a body of UTF-8 in any form that `holdfast append` accepts, and also returns the decoder that has read it.
    @inline(never) private static func writes(in request: APIRequest) throws -> (AppendWrites, InputWrites) {
        if let writes = onlyWrite(in: request.body) { return writes }
        var splitter = ObjectSplitter(lengthMax: APIRequest.bodyBytesMax)
        var (writes, bytes) = (RequestWrites(), 0)
        var rest = request.body[...]
        while true {
            // Parse the body in chunks, to avoid a second copy of it in memory.
            let piece = Array(rest.prefix(256 << 10))
            rest = rest.dropFirst(piece.count)
            splitter.feed(piece)
            while let object = splitter.next() {
                do throws(MalformedLine) { bytes += try writes.add(object) } catch {
                    throw BadRequest("\(object.place(line: error.line).name): \(error.reason).")
                }
                // The store checks these limits too, but the rest of the body could be millions of writes.
                try StoreLimits.checkCall(writes.count, isAll: false)
                try StoreLimits.checkCall(bytes: bytes, isAll: false)
            }
            try request.reserveWrites?(writes.count)
            if piece.isEmpty { return (writes.new.isEmpty ? .known(writes.known) : .new(writes.new), writes.decoder) }
        }
    }

    /// Decodes the usual body, a short line with one valid write, which needs no splitting; nil for any other body.
    private static func onlyWrite(in body: [UInt8]) -> (AppendWrites, InputWrites)? {
        guard body.count <= 4096, body.first == UInt8(ascii: "{") else { return nil }
        // Unlike `contains`, this loop has no branch, so the compiler can vectorise it.
        var lineEnds: UInt8 = 0
        for index in 0..<body.count - 1 { lineEnds |= body[index] == UInt8(ascii: "\n") ? 1 : 0 }
        var decoder = InputWrites()
        guard lineEnds == 0, let write = try? decoder.decode(InputObject(body)) else { return nil }
        switch write {
        case .known(let write): return (.known([write]), decoder)
        case .new(let write): return (.new([write]), decoder)
        }
    }
}
