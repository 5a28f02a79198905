// The implementation is in HTTPTransport, which needs only FoundationEssentials, so that the tool does not link ICU.
//
// This module still imports all of Foundation. Swift makes the extension members of an indirectly imported module
// visible, so a program that imports only HoldfastHTTP can call methods such as `trimmingCharacters(in:)`, and it must
// continue to compile.
private import Foundation
@_exported public import HTTPTransport
