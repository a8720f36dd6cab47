// Package hostfault writes and recognises the faults of a host that "ctl explain" selects from a list of sentences: a process
// with the port of a team, a port that a firewall closes, a manager's full disk, and another node that does not answer.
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

// These words follow the name and the address of a node that does not answer: "dev03 (192.0.2.3) has not answered yet".
const (
	NotAnswered = "has not answered"
	NoPing      = "does not answer a ping"
)

// IsSilenceOf reports whether a fault of a network check says that the node with the address does not answer.
func IsSilenceOf(fault, address string) bool {
	_, rest, _ := strings.Cut(fault, "("+address+") ")
	return strings.HasPrefix(rest, NotAnswered) || strings.HasPrefix(rest, NoPing)
}
