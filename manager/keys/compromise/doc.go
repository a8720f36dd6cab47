// Package compromise replaces every key and token that compromised managers knew.
//
// The cluster's record stores each step, so a new leader continues at the last one:
//
//  1. Membership removes the compromised managers from the raft group.
//  2. Package datakey replaces the data key.
//  3. One entry, which the compromised managers cannot decrypt, has the next unlock key, the next CA of
//     the services and the next root CA. Package rootca rotates the root.
//  4. When no node trusts the old root, the package creates new default join tokens.
//
// Until the last step there are no join tokens and no logins. A node that joins with a token trusts the
// root that the token pins, and the compromised managers have the key of that root.
//
// The package cannot replace the root or the authentication key of an external CA. It remembers digests of the
// keys that the compromised managers knew, and [ExposedCAs] reports the servers that still have one.
//
// The package only starts these steps. It does not itself remove members, generate data
// keys, or create and rotate roots.
//
// Invariant: no compromised key gets its replacement while an entry can still be
// encrypted with a data key that the compromised managers have.
package compromise
