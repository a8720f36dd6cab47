package phrase

import (
	"regexp"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
)

// Managers store these reasons, and later compare them as a whole.
const (
	// FailedMove marks a task that has failed on the next node of a move. The task uses no restart attempt.
	FailedMove = "the move to this node has failed"
	// AwaitsLoss marks a successor that is prepared while the node of the incumbent is silent. It ends if that node returns.
	AwaitsLoss = "prepared in case a silent node does not return"
	// ReplacesKept marks a successor that had a node while the node of the incumbent was down. It continues if that node returns.
	ReplacesKept = "it replaces a task whose node was down"
	// ManagerLeft is the reason for the role of a former manager that leaves the swarm. Its node is still ready for a
	// moment, but must not become the witness.
	ManagerLeft = "removed from the managers because it has left the swarm"
)

// NodeRemoved is the reason for the end of a task whose node was removed.
const NodeRemoved = "its node was removed from the cluster"

// NodeDown follows a node in the reason of a pending task: "volume db is on dev02, which is down".
const NodeDown = "is down"

// IsNodeDown reports whether reason ends with [NodeDown].
func IsNodeDown(reason string) bool { return strings.HasSuffix(reason, " "+NodeDown) }

// VolumeOn returns the part of a reason that names the node of a pinned volume.
func VolumeOn(volume, node string) string { return "volume " + volume + " is on " + node }

// HeldByDownNode returns the part of reason which says that the node with a volume of the task is down, without a duration, or "".
func HeldByDownNode(reason string) string { return heldBy(reason, NodeDown) }

// HeldByPausedNode is HeldByDownNode for a node that is paused.
func HeldByPausedNode(reason string) string { return heldBy(reason, "is paused") }

func heldBy(reason, state string) string {
	end := ", which " + state
	if before, _, found := strings.Cut(reason, end); found && strings.Contains(before, " is on ") {
		return before + end
	}
	return ""
}

// HasVolumeOn reports whether reason contains a result of [VolumeOn] for volume.
func HasVolumeOn(reason, volume string) bool { return strings.Contains(reason, VolumeOn(volume, "")) }

const noFreeAddress = " has no free address"

// NoFreeAddress returns the reason of a task whose network is full.
func NoFreeAddress(network string) string { return "network " + network + noFreeAddress }

// IsNoFreeAddress reports whether the reason of a task, or the refusal of a global service, ends with [NoFreeAddress].
func IsNoFreeAddress(reason string) bool { return strings.HasSuffix(reason, noFreeAddress) }

// PinCommand returns the command that ends the reason of a task whose volume needs a node.
func PinCommand(volume string) string {
	return "ctl volume create --opt pin=true --node NODE " + volume
}

// ConfirmPinCommand returns the command that pins a volume where it is, and so ends the wait of jobs.
func ConfirmPinCommand(volume string) string { return "ctl volume create --opt pin=true " + volume }

var pinCommand = lazy.Regexp(regexp.QuoteMeta(ConfirmPinCommand("")) + `(--node NODE )?\w[\w.-]*$`)

// FindPinCommand returns the [PinCommand] or [ConfirmPinCommand] at the end of reason, or "". The rest of a reason can contain host names and
// constraints, which must not become a command.
func FindPinCommand(reason string) string { return pinCommand().FindString(reason) }
