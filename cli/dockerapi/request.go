package dockerapi

import (
	"crypto/rand"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/dockerapi/filter"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
)

// requestID returns the id of a new change.
func requestID() []byte {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // never returns an error
	return b
}

// readVersion returns the version of the object on which a change is based.
func readVersion(r *http.Request) (uint64, error) {
	text := r.URL.Query().Get("version")
	version, err := strconv.ParseUint(text, 10, 64)
	if err != nil || version == 0 { // clients send 0 if an answer had no version
		return 0, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%s: version %q of the object is not valid", phrase.OutOfSequence, rpc.OneLine(text, 40)),
			"read the object again and repeat the change")
	}
	return version, nil
}

// isSet reports whether a flag of the query is set, by Docker's rule.
func isSet(r *http.Request, name string) bool { return isTrue(r.URL.Query().Get(name)) }

func isTrue(text string) bool {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "", "0", "no", "false", "none":
		return false
	}
	return true
}

// maxFilterValues limits the values of all filters of a request, because each object is compared with them. The managers have the
// same limit.
const maxFilterValues = 1000

// filters are the values by which a client filters a list, by key.
type filters map[string][]string

// readFilters parses the filters of a request. It refuses keys that are not in known, because a
// list that ignores a filter is wrong.
func readFilters(r *http.Request, known ...string) (filters, error) {
	f, err := parseFilters(r.URL.Query().Get("filters"))
	if err != nil {
		return nil, err
	}
	count := 0
	for key, values := range f {
		if count += len(values); count > maxFilterValues {
			return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "the filters have more than %d values, which is the limit", maxFilterValues)
		}
		if !slices.Contains(known, key) {
			return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "invalid filter '%s'", rpc.OneLine(key, 60)), "this list has the filters "+strings.Join(known, ", "))
		}
	}
	return f, nil
}

// readPruneFilters parses the filters of a request that removes all unused objects. known are the keys for these
// objects. The filters also contain those that selected does not evaluate.
func readPruneFilters(r *http.Request, known ...string) (f filters, selected filter.Prune, err error) {
	if f, err = readFilters(r, known...); err != nil {
		return nil, selected, err
	}
	if selected, err = filter.NewPrune(f, time.Now()); err != nil {
		return nil, selected, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	return f, selected, nil
}

// parseFilters parses {"label":{"a=b":true}}, and {"label":["a=b"]} of old clients.
func parseFilters(text string) (filters, error) {
	if text == "" {
		return filters{}, nil
	}
	sets := map[string]map[string]bool{}
	if json.Unmarshal([]byte(text), &sets) != nil {
		lists := filters{}
		if err := json.Unmarshal([]byte(text), &lists); err != nil {
			return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "invalid filters: %v", err)
		}
		return lists, nil
	}
	f := make(filters, len(sets))
	for key, values := range sets {
		f[key] = slices.Sorted(maps.Keys(values))
	}
	return f, nil
}

// hasLabels reports whether labels match all values of a key, each "name" or "name=value".
func (f filters) hasLabels(key string, labels map[string]string) bool {
	return filter.HasLabels(labels, f[key])
}

// has reports whether a key has no values, or have is one of them.
func (f filters) has(key, have string) bool {
	return len(f[key]) == 0 || slices.ContainsFunc(f[key], func(want string) bool { return strings.EqualFold(want, have) })
}

// hasPrefix reports whether a key has no values, or one of them is a prefix of one of the names.
func (f filters) hasPrefix(key string, names ...string) bool {
	return len(f[key]) == 0 || slices.ContainsFunc(f[key], func(want string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return name != "" && strings.HasPrefix(name, want) })
	})
}

// idText returns the text of an id, or "" for none.
func idText(b []byte) string {
	x, err := id.FromBytes(b)
	if err != nil || x.IsZero() {
		return ""
	}
	return x.String()
}

// timeOf converts Unix nanoseconds; 0 is the zero time.
func timeOf(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
}

// orEmpty returns a map that is not nil, because clients in Python and JavaScript need an object.
func orEmpty(m map[string]string) map[string]string {
	if m == nil {
		return map[string]string{}
	}
	return m
}

// enumText formats an enum value as Docker spells it: "on-failure".
func enumText(name, prefix string) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(name, prefix)), "_", "-")
}

// enumValue is the inverse of enumText. It returns false for an unknown text.
func enumValue[E ~int32](values map[string]int32, prefix, text string) (E, bool) {
	n, ok := values[prefix+strings.ToUpper(strings.ReplaceAll(text, "-", "_"))]
	return E(n), ok
}

// enumOf is like enumValue, but returns the value that is not set for an unknown text. checkServed then
// refuses the text.
func enumOf[E ~int32](values map[string]int32, prefix, text string) E {
	v, _ := enumValue[E](values, prefix, text)
	return v
}
