#if !Etcd
import TestSupport
import Testing

/// Stands for the suites of this target in a build that leaves them out, so that their absence is reported.
@Suite("The tests with etcd", .throttled, .integration(needs: "etcd and --traits Etcd,ServiceLifecycleSupport"))
struct MissingTraitTests {
    @Test("the package is built with the trait Etcd") func trait() {
        Issue.record("The tests with etcd were not compiled. Add --traits Etcd,ServiceLifecycleSupport.")
    }
}
#endif  // !Etcd
