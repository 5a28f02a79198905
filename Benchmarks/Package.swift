// swift-tools-version: 6.3

import PackageDescription

// Tools/counts sets this variable. For anyone else, a new warning of a later compiler must not break the build.
let failsOnWarnings = Context.environment["HOLDFAST_WARNINGS_AS_ERRORS"] == "1"

let features: [SwiftSetting] = [
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("InternalImportsByDefault"),
    .enableUpcomingFeature("MemberImportVisibility"),
    .enableUpcomingFeature("NonisolatedNonsendingByDefault"),
    .enableUpcomingFeature("InferIsolatedConformances"),
    .strictMemorySafety(),
]

let package = Package(
    name: "holdfast-benchmarks",
    traits: [.trait(name: "GRDB", description: "Adds SQLite with GRDB to the contestants, as in a full run.")],
    dependencies: [
        // Without the default trait, because nothing here uses swift-service-lifecycle.
        .package(name: "holdfast", path: "..", traits: []),
        .package(url: "https://github.com/apple/swift-log", from: "1.16.0"),
        .package(url: "https://github.com/groue/GRDB.swift", from: "7.10.0"),
    ],
    targets: [
        // Debian's packages: liblmdb-dev, libzstd-dev, libxxhash-dev, libsqlite3-dev, librocksdb-dev, libleveldb-dev,
        // libhiredis-dev.
        .target(
            name: "CPeers",
            cSettings: failsOnWarnings ? [.treatAllWarnings(as: .error)] : [],
            linkerSettings: ["lmdb", "zstd", "sqlite3", "rocksdb", "leveldb", "hiredis"].map { .linkedLibrary($0) }
        ),
        .executableTarget(
            name: "HoldfastBench",
            dependencies: [
                "CPeers",
                .product(name: "Holdfast", package: "holdfast"),
                .product(name: "HoldfastTesting", package: "holdfast"),
                .product(name: "RaftApply", package: "holdfast"),
                .product(name: "Logging", package: "swift-log"),
                .product(name: "GRDB", package: "GRDB.swift", condition: .when(traits: ["GRDB"])),
            ],
            swiftSettings: features + (failsOnWarnings ? [.treatAllWarnings(as: .error)] : [])
        ),
    ],
    swiftLanguageModes: [.v6],
    cLanguageStandard: .gnu11
)
