// Package clustervolume creates, attaches, grows and deletes cluster volumes. [Next] derives the next step of a volume from a
// snapshot, [Record] stores the result of a call, and [Waits] lists what delays a volume. These functions do no I/O, and need
// a snapshot without the scope of a team. On the leader, [Run] uses them in a worker for each volume that has a step.
//
// The scheduler places the tasks, package store keeps the rules that must survive a race, and agents mount the volumes.
//
// Invariant: an attachment is in the state from before the first call for its node until the driver has confirmed its end.
package clustervolume
