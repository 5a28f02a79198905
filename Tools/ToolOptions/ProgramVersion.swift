/// The version of the programs and the package.
package let programVersion = "1.2.0"
