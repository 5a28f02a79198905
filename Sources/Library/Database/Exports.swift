@_exported public import HoldfastReceiver
