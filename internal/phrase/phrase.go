// Package phrase writes and recognises the messages on which other code decides, for example on an exit code, an HTTP
// status or a restart attempt. Each reader stands beside its writer:
//
//	reason := phrase.NoFreeAddress("front") // the reconcile loop stores it
//	if phrase.IsNoFreeAddress(reason) {     // "ctl explain" chooses a remedy
//
// Messages that only people read stay in their own packages. A new decision gets a field or a kind of error, not a phrase.
//
// The texts never change: released versions store them, send them and search for them.
package phrase

import "strings"

// A Label begins a message of the form "label: detail".
type Label string

// With returns the message with the given detail.
func (l Label) With(detail string) string { return string(l) + ": " + detail }

// Begins reports whether message has this label, with or without a detail.
func (l Label) Begins(message string) bool { return strings.HasPrefix(message+":", string(l)+":") }

// Cut returns the detail of a message with this label. For any other message it returns the message and false.
func (l Label) Cut(message string) (detail string, found bool) {
	return strings.CutPrefix(message, l.With(""))
}

// Trim returns message without this label.
func (l Label) Trim(message string) string { return strings.TrimPrefix(message, l.With("")) }
