package phrase

import (
	"strings"
	"time"
)

// These labels begin errors that Docker's API translates into the words that its clients expect.
const (
	OutOfSequence Label = "update out of sequence" // a change is based on an old version of its object
	Locked        Label = "this manager is locked"
	NotLocked     Label = "this node is not locked"
	InvalidToken  Label = "token" // a join token is malformed
)

// These labels begin the lines in which ctl prints an error and its hint. "ctl machine" reads them from other hosts.
const (
	ErrorLine Label = "ctl"
	HintLine  Label = "ctl: hint"
)

const inUseBy = " is in use by "

// VolumeInUse returns why a volume cannot be removed or moved. users names its tasks or services.
func VolumeInUse(volume, users string) string { return "volume " + volume + inUseBy + users }

// IsVolumeInUse reports whether an error about a volume contains [VolumeInUse].
func IsVolumeInUse(text string) bool { return strings.Contains(text, inUseBy) }

const alreadyExists = " already exists"

// NetworkExists returns the error for a new network whose name is taken.
func NetworkExists(network string) string { return "network " + network + alreadyExists }

// IsNetworkExists reports whether an error about a network ends with [NetworkExists].
func IsNetworkExists(text string) bool { return strings.HasSuffix(text, alreadyExists) }

const silentFor = " for "

// WithSilence adds the time without an answer to an unreachable manager, which has the form "name (address)".
func WithSilence(manager string, silence time.Duration) string {
	return manager + silentFor + silence.String()
}

// CutSilence splits a result of [WithSilence]. For any other text it returns the text, "" and false.
func CutSilence(text string) (manager, silence string, found bool) {
	if manager, silence, found = strings.Cut(text, ")"+silentFor); found {
		manager += ")"
	}
	return manager, silence, found
}
