// Package hostsetup makes lab hosts resemble the servers that people have: each one gets a firewall that denies by default, and
// settings such as a second network card or a hardened file system. Choose picks them at random, and Setup.Apply sets them up
// after each boot, before the daemon starts.
//
// The package does not know which ports Skep needs. The caller names them, so that a test opens only what the manual says.
// All changes stay in the namespaces of the host, so settings of the whole kernel, such as SELinux, are left to integration/vm.
package hostsetup
