// Package released tests compatibility with the released versions. State directories, volumes and
// backups must open, logs must replay to the same state, and a rise of the feature level must not replace a task. Commands and flags must
// still be accepted, JSON output and replies of Docker's API must keep their keys and values, and the
// protos must stay compatible.
//
// Released programs have written the files in testdata. testdata/README.md lists them, and
// package record runs these programs. The package contains only tests, and none needs root. Package
// integration/lab/upgrade tests the upgrade of a running swarm.
//
// If a test fails here, change the product and not the released files.
package released
