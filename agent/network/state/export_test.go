package state

import dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"

// ParsesChanges reports whether only the changed messages of the next state need to be parsed.
func ParsesChanges(last *State, next *dispatchv1.NetworkState) bool {
	return last.parseChanges(next) != nil
}
