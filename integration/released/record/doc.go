// Package record writes the directory of a release for package released: what its program offers, prints and stores.
//
//	make release-record
//
// It must run on the commit of the release, as root. testdata/swarm.txt creates a swarm on lab hosts, and commands.tsv and
// routes.tsv list the requests whose answers are recorded. Add a new feature to these files before its release.
package record
