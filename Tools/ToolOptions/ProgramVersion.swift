/// The version of the programs and the package.
package let programVersion = "0.1.0"
