// Package record writes the directories for package released: what a released program offers, prints and stores.
//
//	make release-record
//
// It must run on the commit of the release, as root. testdata/swarm.txt creates a swarm on lab hosts, and commands.tsv and
// routes.tsv list the requests whose answers are recorded. Add a new feature to these files before its release.
//
// TestRecordUpgrades builds several released programs, and follows testdata/upgrades.txt with them. A release does not need it.
// It writes into the directory in SKEP_RECORD_UPGRADES, and needs SKEP_BIN and SKEP_RCLONE as "make release-record" sets them.
package record
