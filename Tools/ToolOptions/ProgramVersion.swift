/// The version of the programs and the package.
package let programVersion = "1.1.0"
