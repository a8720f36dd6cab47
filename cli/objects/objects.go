// Package objects implements the commands that several kinds of objects have: "ls",
// "inspect" and "rm".
//
// It reads the flags, calls the swarm for each object and prints the result. The package
// of each kind defines its texts, columns and calls. The commands are not in cli/formatter,
// because that package does not use the network.
//
// Invariant: no command removes an object by a short prefix of its id without naming it ([ConfirmPrefix]).
package objects
