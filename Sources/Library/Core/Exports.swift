// The controller's interface uses the types of these modules.
@_exported public import RegionFailover
@_exported public import ReplayFormat
@_exported public import ReplayStore
