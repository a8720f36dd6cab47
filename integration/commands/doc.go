// Package commands tests the commands of ctl against the real control server, admission and planner, in virtual time. A test calls
// inSwarm, and runs command lines.
//
// The commands reach the server over a connection in memory. The nodes are simulated: they report what the program of a task would
// do, and run no containers. Package virtualtime has the tests with real agents and raft, and integration/cli those with containers.
package commands
