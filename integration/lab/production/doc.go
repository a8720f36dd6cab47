// Package production runs the guide "Run an application in production", and then takes that application through every fault,
// while a client outside the swarm writes and reads rows over HTTPS. It logs what the client has seen as a table. It repairs lost hosts
// with the runbooks "A node is down" and "All hosts are lost", and also runs the recipes of the guide "Autolock".
//
// Each host has a firewall that denies by default, with only the ports of the manual open, and some of the settings of package
// hostsetup. The database runs on a pinned volume, on a cluster volume, or replicated as in the guide "Highly available PostgreSQL".
//
// It needs the build tag lab, and the programs that "make test-long-production" and "make test-long-production-replicated" install.
// SEED selects the firewalls, the settings and the order of the faults; without it, or with 0, the seed is random.
// FAULTS is a regular expression for their names, such as "power|canary".
package production
