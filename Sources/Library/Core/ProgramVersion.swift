/// The version of the programs, the C library and the package.
package let programVersion = "2.0.0"
