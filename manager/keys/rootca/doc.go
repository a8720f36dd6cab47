// Package rootca rotates the root CA of a cluster. It plans the steps, and lists the
// nodes and users that have not followed.
//
// The cluster's record stores each step, so a new leader continues the rotation:
//
//   - Trust: the current root cross-signs the next one and still signs certificates. Every
//     node adds the next root to the roots that it trusts.
//   - Renew: the next root signs, and the nodes renew their certificates. Each certificate
//     carries the cross-signed root, so a node that was away can verify it.
//   - End: the nodes trust only the new root, and the key of the old one is deleted. Join
//     tokens that pin the old root stay valid, because managers still send its certificate.
//   - Back: an aborted rotation runs the steps in reverse.
//
// With a schedule in the cluster's settings, the leader starts each rotation itself.
//
// A node has renewed when it opened its newest session with a new certificate, which its
// manager saw. That a node trusts the new root is its own statement. If it is false, it
// harms only that node.
//
// Package ca/issue signs, ca/authority creates keys, manager/control serves the calls and
// manager/dispatch informs the nodes.
//
// Invariants: a new root signs only after all connected nodes trust it, or had a minute
// to do so. The old root stays trusted until the rotation ends. The entry that drops a
// root also deletes its key.
package rootca
