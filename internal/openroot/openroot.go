// Package openroot gives a mount namespace a root directory that every user can search.
//
// Some build machines have a root directory with the mode 0700. There, no process of another user than root can use an absolute
// path, so a container with a user namespace cannot start. The hosts of a lab, and tests, call [Enter].
//
// Invariant: the root directory of the machine does not change.
package openroot
