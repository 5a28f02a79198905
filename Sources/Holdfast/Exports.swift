// One import is enough to use Holdfast. The plug, the node and the tool import only HoldfastCore.
@_exported public import HoldfastCore
@_exported public import HoldfastDatabase
@_exported public import HoldfastReceiver
