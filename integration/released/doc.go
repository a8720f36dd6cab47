// Package released tests compatibility with the released versions. State directories and
// backups must open, and logs must replay to the same state. Commands and flags must
// still be accepted, JSON output and replies of Docker's API must keep their keys and values, and the
// protos must stay compatible.
//
// Each directory in testdata is a released commit. testdata/README.md lists the stored files, and
// package record writes them. The package contains only tests, and none needs root. Package
// integration/lab/upgrade tests the upgrade of a running swarm.
//
// If a test fails here, change the product and not the released files.
package released
