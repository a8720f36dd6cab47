// Package commands tests that all commands and views agree on the status of a service, on the swarms of package clitest. It also
// reads the metrics, which the tests in cli cannot.
package commands
