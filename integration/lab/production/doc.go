// Package production runs the guide "Run an application in production", and then takes that application through every fault,
// while a client outside the swarm writes and reads rows over HTTPS. It logs what the client has seen as a table. It repairs lost hosts
// with the runbooks "A node is down" and "All hosts are lost", and also runs the recipes of the guide "Autolock".
//
// It needs the build tag lab, and the programs that "make test-long-production" installs. SEED selects the order of the faults;
// without it, or with 0, the seed is random. FAULTS is a regular expression for their names, such as "power-1|canary".
package production
