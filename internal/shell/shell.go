// Package shell keeps foreign text out of the commands that users copy into a shell: hints, findings, the web page and
// completions. A node chooses its own host name, and the managers store it as it is, because constraints use it.
//
// Its callers know whether a name is unique.
//
// Invariant: each command that names a node gets the name from [NodeRef]. A test in internal/arch checks this.
package shell

import (
	"strings"
	"unicode"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
)

// maxPlain is the length of the longest plain name, as of a name in the DNS.
const maxPlain = 253

var plain = lazy.Regexp(`^\w[\w.-]*$`)

// IsPlain reports whether a name is one word that means the same in a shell, in a URL and in a path, and is no option.
func IsPlain(name string) bool { return len(name) <= maxPlain && plain().MatchString(name) }

var unquoted = lazy.Regexp(`^[\w@%+=:,./-]+$`)

// Quote returns text as one word for a POSIX shell.
func Quote(text string) string {
	if unquoted().MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// IsVisible reports whether a terminal shows each character of text, so that a copy of it has the same ones.
func IsVisible(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// NodeRef returns what names a node in a command: its name if that is plain, and otherwise its whole id. The managers take
// "self" and the form of an id for other nodes, so these names also give the id.
func NodeRef(name, nodeID string) string {
	if _, err := id.Parse(name); err == nil || name == "self" || !IsPlain(name) {
		return nodeID
	}
	return name
}
