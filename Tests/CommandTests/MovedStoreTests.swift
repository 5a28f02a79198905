import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("A store whose directory moves while it is open", .throttled) struct MovedStoreTests {
    @Test("the error for a moved store does not advise to create a new one at the old path") func advice() throws {
        let store = try ToolStore()
        let process = Tool.process(["append", store.path, "--region", "eu", "--print-acks", "--batch", "1"])
        let (input, output, errorOutput) = (Pipe(), Pipe(), Pipe())
        process.standardInput = input
        process.standardOutput = output
        process.standardError = errorOutput
        try process.run()
        input.fileHandleForWriting.write(Data(ToolStore.lines(1...1).utf8))
        // The store is open once the first write is acknowledged.
        #expect(!output.fileHandleForReading.availableData.isEmpty)
        try FileManager.default.moveItem(atPath: store.path, toPath: store.path + "-moved")
        input.fileHandleForWriting.write(Data(ToolStore.lines(2...2).utf8))
        try input.fileHandleForWriting.close()
        let said = String(decoding: errorOutput.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self)
        #expect(process.terminationStatus == 66, "\(said)")
        #expect(said.contains("ls -la") && !said.contains("holdfast init"), "\(said)")
    }
}
