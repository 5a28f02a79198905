// The oracle and the manual clock are in a module of their own, so that the tool can use them without linking the
// conformance suites and RaftApply.
@_exported public import CrashOracle
