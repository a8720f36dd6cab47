// Package hostfault writes and recognises two faults of a host that "ctl explain" selects from a list of sentences: a process
// with the port of a team, and a manager's full disk.
//
// Invariant: as in package phrase, the texts never change, because writer and reader can have different versions.
package hostfault

import (
	"fmt"
	"strings"
)

const (
	listens  = " of this host listens on port "
	keeps    = ", and gets connections in place of the team that publishes the port"
	fullDisk = ": its disk is too full for the log of the swarm"
)

// A KeptPort is a published port of a team whose connections a process of the host gets.
type KeptPort struct {
	Port string // for example "8080/tcp"
}

// Sentence returns the fault. process is its subject.
func (p KeptPort) Sentence(process string) string {
	return fmt.Sprintf("%s%s%s%s: let one of them use another port", process, listens, p.Port, keeps)
}

// ParseKeptPort reads a result of [KeptPort.Sentence]. It returns false for other faults.
func ParseKeptPort(fault string) (KeptPort, bool) {
	_, rest, _ := strings.Cut(fault, listens)
	port, _, found := strings.Cut(rest, keeps)
	return KeptPort{Port: port}, found
}

// FullDisk returns the cause for a manager that has no space for changes.
func FullDisk(node string) string { return node + fullDisk }

// IsFullDisk reports whether cause is a result of [FullDisk].
func IsFullDisk(cause string) bool { return strings.HasSuffix(cause, fullDisk) }
