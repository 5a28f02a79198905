# EtcdLog and HoldfastGRDB are omitted, because they are empty in a build with the default traits.
version: 1
builder:
  configs:
    - platform: linux
      documentation_targets: [Holdfast, HoldfastHTTP, RegionFailover, RaftApply, HoldfastTesting]
