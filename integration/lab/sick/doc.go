// Package sick tests hosts that send heartbeats but cannot observe or stop their tasks: a disk is frozen, a shim is
// stopped, or containerd is damaged. Each case has its own swarm, and ends with the repair of the host.
//
// It needs the build tag lab, and its tests are long ones. Package integration/internal/lab makes the faults.
package sick
