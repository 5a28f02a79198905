private import HoldfastPlatform
private import HoldfastTextFormats

/// The credentials with which `holdfast` and `holdfast-node status` call a node.
///
/// They come from the environment, so that they appear neither in `ps` nor in a suggested command.
package enum NodeCredentials {
    package static var token: String? { variable("HOLDFAST_TOKEN") }

    package static var tls: HTTPClientTLS {
        var tls = HTTPClientTLS(
            authorityPath: variable("HOLDFAST_AUTHORITY"),
            certificatePath: variable("HOLDFAST_CERTIFICATE"),
            privateKeyPath: variable("HOLDFAST_KEY")
        )
        tls.settings = .init("HOLDFAST_AUTHORITY", "HOLDFAST_CERTIFICATE", "HOLDFAST_KEY")
        return tls
    }

    private static func variable(_ name: String) -> String? {
        guard let value = System.variable(name)?.trimmingWhitespace, !value.isEmpty else { return nil }
        return value
    }
}
