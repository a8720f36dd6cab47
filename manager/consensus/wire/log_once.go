package wire

import "strings"

// maxLoggedErrors limits how many types of failure are logged for a peer before it is connected
// again. A connection fails in about four ways.
const maxLoggedErrors = 8

// loggedErrors is the set of failure types that were logged for a peer since it was last
// connected.
type loggedErrors map[string]bool

// isNew reports whether to log a failure: once for each type. Errors that differ only in
// digits, such as ports and times, are of the same type.
func (e loggedErrors) isNew(err error) bool {
	kind := strings.Map(func(r rune) rune {
		if r >= '0' && r <= '9' {
			return -1
		}
		return r
	}, err.Error())
	if e[kind] || len(e) >= maxLoggedErrors {
		return false
	}
	e[kind] = true
	return true
}
