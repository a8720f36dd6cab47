// Package faults collects the faults of a request, so that one answer reports them together:
//
//	var f faults.List
//	f.Name("name", msg.GetName())
//	f.Check(n <= most, "%d replicas: at most %d", n, most)
//	return f.Err("service web")
//
// It has the rules for names and labels, which all kinds of objects share. Its callers have the others.
//
// Invariant: it is pure, so clients can run the checks of the managers.
package faults

import (
	"fmt"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/lazy"
)

// A List collects the faults of a request. The zero value has none.
type List []string

// Check adds a fault unless ok is true.
func (l *List) Check(ok bool, format string, args ...any) {
	if !ok {
		*l = append(*l, fmt.Sprintf(format, args...))
	}
}

// AddError adds err with the prefix what, unless err is nil.
func (l *List) AddError(what string, err error) {
	if err != nil {
		l.Check(false, "%s: %v", what, err)
	}
}

// maxName limits the name of an object, in bytes. A longer one is a fault.
const maxName = 63

var namePattern = lazy.Regexp(`^[a-zA-Z0-9]([a-zA-Z0-9_-]*[a-zA-Z0-9])?$`)

// Name validates the name of an object.
func (l *List) Name(what, name string) {
	l.Check(len(name) <= maxName && namePattern().MatchString(name),
		"%s %q: want 1 to %d letters, digits, - and _, with a letter or digit at both ends", what, name, maxName)
}

// Labels validates the keys of labels.
func (l *List) Labels(what string, labels map[string]string) {
	_, empty := labels[""]
	l.Check(!empty, "%s: a key is empty", what)
}

// Err returns all faults as one ErrInvalidArgument error, or nil if there are none. Its text begins with thing.
func (l List) Err(thing string) error {
	if len(l) == 0 {
		return nil
	}
	return invalidError(thing + ": " + strings.Join(l, "; "))
}

// invalidError is an ErrInvalidArgument with its own text.
type invalidError string

func (e invalidError) Error() string { return string(e) }
func (e invalidError) Unwrap() error { return errdefs.ErrInvalidArgument }

// Truncate limits a quoted text to 60 bytes.
func Truncate(text string) string { return text[:min(len(text), 60)] }
