package phrase

import "strings"

// The messages of a node that is Unknown.
const (
	// SessionBroken means that the connection has ended, less than half a lease after the last heartbeat.
	SessionBroken = "session broken"
	noHeartbeat   = "no heartbeat"
)

// Silence returns the message of a node that has sent no heartbeat for half a lease. inMassFailure is true if the guard against mass
// failures applies.
func Silence(sessionBroken, inMassFailure bool) string {
	text := noHeartbeat
	if sessionBroken {
		text = SessionBroken + ", " + text
	}
	if inMassFailure {
		text += ", like most nodes"
	}
	return text
}

// IsProbablyLost reports whether message is a result of Silence outside a mass failure.
func IsProbablyLost(message string) bool { return strings.HasSuffix(message, noHeartbeat) }
