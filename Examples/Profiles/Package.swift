// swift-tools-version: 6.3

import PackageDescription

let holdfast: Target.Dependency = .product(name: "Holdfast", package: "holdfast")

let package = Package(
    name: "profiles-example",
    dependencies: [
        .package(name: "holdfast", path: "../..", traits: []),
        .package(url: "https://github.com/swhitty/FlyingFox", from: "0.27.0"),
    ],
    targets: [
        .systemLibrary(name: "CSQLite", providers: [.apt(["libsqlite3-dev"])]),
        .systemLibrary(name: "CPQ", pkgConfig: "libpq", providers: [.apt(["libpq-dev"])]),
        .target(name: "ProfileDatabase", dependencies: ["CSQLite", "CPQ"]),
        .executableTarget(
            name: "profiles",
            dependencies: [
                "ProfileDatabase", holdfast, .product(name: "HoldfastHTTP", package: "holdfast"),
                .product(name: "FlyingFox", package: "FlyingFox"),
            ]
        ),
        .executableTarget(name: "profiles-bench", dependencies: ["ProfileDatabase", holdfast]),
    ]
)
