package faketest

import (
	"slices"
	"strings"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// passes reports whether an object matches the names and labels of a filter, as in manager/control/lookup.
func passes(f *controlv1.Filter, name string, labels map[string]string) bool {
	names, wanted := f.GetNames(), f.GetLabels()
	return (len(names) == 0 || slices.ContainsFunc(names, func(prefix string) bool { return strings.HasPrefix(name, prefix) })) &&
		(len(wanted) == 0 || slices.ContainsFunc(wanted, func(text string) bool {
			key, value, whole := strings.Cut(text, "=")
			have, ok := labels[key]
			return ok && (!whole || have == value)
		}))
}
