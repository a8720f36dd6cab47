// Package security tests the security of a swarm against attacks from outside and from
// members.
//
// Each test is named after one attack and runs it end to end against real processes on
// the loopback: managers, a worker and strangers, with real TLS and sockets. The tests
// create what an attack needs, such as a forged certificate, a stolen key or a header.
// They check that the attack fails and, where the attacker can read the refusal, that it
// states the reason. Variants that need another clock, another network or a crash at a
// certain moment are in integration/virtualtime and beside the packages.
// docs/dev/security-tests.md lists all of them.
//
// All tests share one swarm. Each test must leave three managers and a worker behind. Only
// TestRefusalsHoldThroughFaults, with the build tag lab, has lab hosts, whose disks and clocks it
// changes.
package security
