// Package hosts runs several hosts on one machine. A program calls Init first in main or TestMain, because
// the hosts' inits are the same program, started again. Then it calls New, adds hosts and boots them.
//
// A lab owns a bridge and the hosts on it. A host consists of network, PID, mount, UTS,
// IPC and cgroup namespaces. It has its own init as first process, its own /etc, /run,
// /tmp and /var/lib, and a directory that is kept when it reboots. Killing the init
// therefore kills daemon, containerd, shims and containers at once, like a power cut. The
// lab takes the link down first, so that no peer gets a connection reset. The package needs root and Linux.
//
// Package integration/internal/lab adds a registry, and faults of networks, disks and clocks.
//
// Invariants: the hosts end with the process that owns their lab. Everything that a lab creates outside its
// directory (links, cgroups) has the lab's name, which contains the owner's process id. So a later lab can
// remove the remains of a crashed one.
package hosts
