// Package ctllab tests "ctl lab". The machine on which it runs is itself a host of a lab, so that a test can change its firewall,
// and cut its power. All of it is in a network namespace without a way to the outside.
package ctllab
