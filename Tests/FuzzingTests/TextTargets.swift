import ArgumentParser
import Dispatch
import Foundation
import Glibc
import Holdfast
import HoldfastBytes
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport

@testable import HoldfastTextFormats
@testable import HoldfastTool

/// The decoders of text: JSON, the lines of `append`, scenarios, and dumps.
enum TextTargets {
    static let all: [FuzzTarget] = [json, line, request, posted, input, scenario, load]

    /// The lines of a text file of the tests.
    private static func lines(_ path: String) throws -> [[UInt8]] {
        try String(contentsOf: Tool.source(path), encoding: .utf8).split(separator: "\n").map { Array($0.utf8) }
    }

    private static let json = FuzzTarget(
        name: "json",
        allowance: 1 << 20,
        seeds: {
            let words =
                #"{"a":[1,-2,3.5e7,true,false,null,"\u0041\ud83d\ude00\n"],"b":{},"c":[],"d":18446744073709551615}"#
            return try lines("Tests/CommandTests/Golden/scenario.in.jsonl").filter {
                $0.count < 4000 && (try? JSON(parsing: $0)) != nil
            } + [Array(words.utf8)]
        },
        mutate: { mutator, corpus in mutator.isOne(of: 2) ? mutator.mutateText(corpus) : mutator.mutate(corpus) },
        decode: { input in
            guard let value = try? JSON(parsing: input) else { return false }
            let line = value.line
            guard let again = try? JSON(parsing: Array(line.utf8)), again.line == line else {
                throw Broken("it prints to something else")
            }
            _ = (value.members, value.unsignedValue, value.signedValue)
            return true
        }
    )

    private static let request = FuzzTarget(
        name: "request",
        allowance: 1 << 20,
        seeds: {
            [
                #"pause {"region":"eu","reason":"moved","untilMs":5}"#,
                #"append {"regions":["eu"]}\#n{"key":"k","value":"v"}\#n{"keyHex":"ff","kind":"delete"}"#,
                #"ok {"region":"eu"}\#n{"position":1,"enqueuedAtMs":2,"origin":"us","incarnation":0,"sequence":1,"key":"k","value":""}"#,
            ].map { Array($0.utf8) }
        },
        mutate: { mutator, corpus in mutator.isOne(of: 2) ? mutator.mutateText(corpus) : mutator.mutate(corpus) },
        decode: { input in
            guard let message = try? ControlMessage(decoding: input[...]) else { return false }
            let bytes = message.encoded()
            guard try ControlMessage(decoding: bytes.dropFirst(4)).encoded() == bytes else {
                throw Broken("it encodes to something else")
            }
            _ = try? FailoverOutcome(message)
            return true
        }
    )

    private static let line = FuzzTarget(
        name: "line",
        allowance: 1 << 20,
        seeds: {
            let plain =
                #"{"origin":"us","incarnation":0,"sequence":1,"key":"k","value":"v","timestampMs":-5,"clock":"c"}"#
            let coded =
                #"{"origin":"eu-west-1","sequence":"7","keyBase64":"AAECAw==","valueHex":"00ff10","kind":"delete"}"#
            return [Array(plain.utf8), Array(coded.utf8)]
        },
        mutate: { mutator, corpus in mutator.isOne(of: 2) ? mutator.mutateText(corpus) : mutator.mutate(corpus) },
        decode: { input in
            let write: OutstandingWrite
            do throws(MalformedLine) {
                write = try OutstandingWrite(InputObject(input), incarnation: 3)
            } catch {
                return false
            }
            for form in [ValueForm.base64, .hex, .utf8] {
                let again = Array(JSON.object(write.members(form)).line.utf8)
                guard let read = try? OutstandingWrite(InputObject(again), incarnation: nil), read == write else {
                    throw Broken("it prints to something else")
                }
            }
            return true
        }
    )

    /// The bodies that regions post to each other.
    private static let posted = FuzzTarget(
        name: "posted",
        allowance: 2 << 20,
        seeds: {
            let line =
                #"{"region":"eu","position":7,"origin":"us","incarnation":1,"sequence":2,"kind":"put","key":"k","#
                + #""valueBase64":"AP8=","timestampMs":-5,"enqueuedAtMs":5}"#
            return [Array("\(line)\n\(line)\n".utf8), Array(line.utf8)]
        },
        mutate: { mutator, corpus in mutator.isOne(of: 2) ? mutator.mutateText(corpus) : mutator.mutate(corpus) },
        decode: { input in
            guard let entries = try? [QueueEntry](jsonLines: input) else { return false }
            let again = entries.map { $0.json("eu", .base64).line }.joined(separator: "\n")
            guard try [QueueEntry](jsonLines: again.utf8) == entries else {
                throw Broken("it prints to something else")
            }
            return !entries.isEmpty
        }
    )

    /// The objects of an input that arrives in pieces of a given length.
    private static func objects(_ input: [UInt8], pieces: Int, areCommands: Bool = false) -> [InputObject] {
        var splitter = ObjectSplitter(lengthMax: 64 << 20, areCommands: areCommands)
        var objects: [InputObject] = []
        for start in stride(from: 0, to: input.count, by: pieces) {
            splitter.feed(Array(input[start..<min(start + pieces, input.count)]))
            while let object = splitter.next() { objects.append(object) }
        }
        splitter.feed([])
        while let object = splitter.next() { objects.append(object) }
        return objects
    }

    /// Complete inputs in every form; the length of the pieces must not change the objects.
    private static let input = FuzzTarget(
        name: "input",
        allowance: 4 << 20,
        seeds: {
            let write = #"{"origin":"us","incarnation":0,"sequence":1,"key":"k","value":"ä\n"}"#
            let spread = write.replacing(",", with: ",\n  ").replacing("{", with: "{\n  ")
            let text = [
                "\(write)\n\(write)\r\n", "[\(write),\n\(write)]", "\u{FEFF}\(spread)\n\(spread)", "[\n  \(spread)\n]",
            ]
            return text.map { Array($0.utf8) }
        },
        mutate: { mutator, corpus in mutator.isOne(of: 2) ? mutator.mutateText(corpus) : mutator.mutate(corpus) },
        decode: { input in
            let whole = objects(input, pieces: max(1, input.count))
            let parts = objects(input, pieces: 7)
            guard whole.map(\.text) == parts.map(\.text), whole.map(\.fault) == parts.map(\.fault) else {
                throw Broken("it has other objects in pieces")
            }
            return whole.contains { (try? OutstandingWrite($0, incarnation: nil)) != nil }
        }
    )

    /// Runs a task, and waits for its result on this thread.
    static func wait<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value) throws -> Value {
        let outcome = Lock<Result<Value, any Error>?>(nil)
        let done = DispatchSemaphore(value: 0)
        Task {
            let result: Result<Value, any Error>
            do { result = .success(try await body()) } catch { result = .failure(error) }
            outcome.withLock { $0 = result }
            done.signal()
        }
        done.wait()
        guard let result = outcome.withLock({ $0 }) else { throw Broken("no outcome") }
        return try result.get()
    }

    /// Complete scenarios, which run on a store.
    private static let scenario = FuzzTarget(
        name: "scenario",
        allowance: 8 << 20,
        seeds: {
            let golden = try lines("Tests/CommandTests/Golden/scenario.in.jsonl").filter { $0.count < 2000 }
            let configure = #"{"do":"configure","local":"us","regions":["us","eu","ap"],"suspectAfterMs":15000}"#
            return stride(from: 4, to: golden.count, by: 12).map { start in
                Array(([Array(configure.utf8)] + golden[start..<min(golden.count, start + 12)]).joined(separator: [10]))
            }
        },
        mutate: { mutator, corpus in mutator.mutateText(corpus) },
        share: 6,
        decode: { input in
            try wait {
                var answered = 0
                let run = ScenarioRun()
                for object in objects(input, pieces: 1 << 20, areCommands: true) {
                    let answer = try await run.respond(to: object)
                    guard let members = answer.members, members.count == 1 else { throw Broken("no answer") }
                    if members["ok"] != nil { answered += 1 }
                }
                await run.end()
                return answered > 0
            }
        }
    )

    // MARK: Dumps

    /// A dump of these lines, with a matching trailer.
    private static func sealed(_ lines: [[UInt8]]) -> [UInt8] {
        var digest = LineDigest()
        var entries: UInt64 = 0
        for line in lines {
            digest.update(with: line)
            if let members = try? JSON(parsing: line).members, members["position"] != nil { entries += 1 }
        }
        let trailer = JSON.object([
            ("trailer", .string("holdfast")), ("entries", .unsigned(entries)), ("digest", .string(digest.text)),
            ("acknowledgedMeanwhile", .array([])),
        ])
        return Array((lines + [Array(trailer.line.utf8)]).joined(separator: [10]))
    }

    /// Changes a row of a dump, and updates its checksum.
    private static func changeRow(_ line: inout [UInt8], _ mutator: inout Mutator) {
        guard let members = try? JSON(parsing: line).members, let name = members["table"]?.stringValue,
            let table = Table(name: name),
            var key = members["keyBase64"]?.stringValue.flatMap({ Data(base64Encoded: $0) }),
            let value = members["valueBase64"]?.stringValue.flatMap({ Data(base64Encoded: $0) }), value.count >= 8
        else { return mutator.changeNumber(&line) }
        var fields = Array(value.dropLast(8))
        if mutator.isOne(of: 4) {
            var changed = Array(key)
            mutator.change(&changed)
            key = Data(changed)
        }
        mutator.change(&fields)
        let sealed = Row.seal(fields, key: Array(key.prefix(1 << 16 - 1)), in: table)
        line = Array(
            JSON.object([
                ("table", .string(name)), ("keyBase64", .string(key.base64EncodedString())),
                ("valueBase64", .string(Data(sealed).base64EncodedString())),
            ]).line.utf8
        )
    }

    private static let load = FuzzTarget(
        name: "load",
        allowance: 8 << 20,
        seeds: {
            let directory = try TemporaryDirectory()
            return try ["empty", "left", "failover", "history"].map { name in
                let path = directory.appending(name)
                try Fixture(name: name).copy(to: path)
                return Array(try Tool.run(["dump", path]).output.utf8)
            }
        },
        mutate: { mutator, corpus in
            var lines = mutator.pick(corpus).split(separator: 10).map { Array($0) }
            if mutator.isOne(of: 4) { return mutator.mutateText(corpus) }
            lines.removeLast()
            for _ in 0...mutator.number(below: 3) {
                let place = mutator.number(below: lines.count)
                if mutator.isOne(of: 3) {
                    lines = mutator.mutateText([Array(lines.joined(separator: [10]))]).split(separator: 10).map {
                        Array($0)
                    }
                    if lines.isEmpty { return [] }
                } else {
                    changeRow(&lines[place], &mutator)
                }
            }
            return sealed(lines)
        },
        share: 10,
        decode: { input in
            let directory = try TemporaryDirectory()
            let (dump, store) = (directory.appending("dump"), directory.appending("store"))
            try Data(input).write(to: URL(fileURLWithPath: dump))
            do {
                guard let load = try Load.parseAsRoot([store, dump]) as? Load else { throw Broken("no subcommand") }
                try load.run()
            } catch let error as Broken {
                throw error
            } catch {
                return false
            }
            guard try StoreCheck.run(store, level: .deep).isClean else { throw Broken("what was loaded is not whole") }
            return true
        }
    )
}
