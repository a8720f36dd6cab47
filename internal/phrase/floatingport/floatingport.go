// Package floatingport words the finding that a floating address refuses a published port, and recognizes that finding. The
// managers write it, and the summary of the swarm looks for it.
package floatingport

import "strings"

const refused = "refused, because the holder "

// Refused returns the state of a port for which the holder does not have a task, and which the holder does not forward.
func Refused(holder string) string { return refused + holder + " has no running task" }

// IsRefused reports whether the cause of a finding contains the result of [Refused].
func IsRefused(cause string) bool { return strings.Contains(cause, refused) }
