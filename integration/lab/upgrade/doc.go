// Package upgrade upgrades running swarms from the released versions to the current one, as docs/upgrade.md describes: host by
// host from the previous release, with a downgrade in between, and by the direct route from the older ones.
//
// It contains only tests, with the build tag lab. Each released program is built once from
// its commit and stored in the user's cache. During the upgrade, a writer changes
// services and labels. Every manager must have each acknowledged write, and no container
// may restart.
package upgrade
