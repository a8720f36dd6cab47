// Package filter evaluates the filters of Docker's commands that the managers do not apply. ctl and
// Docker's API both use it, so that they select the same objects.
//
// It owns the formats of times, and the rules of "prune": which objects it selects, and which of them stay.
package filter

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
)

// A Prune selects the objects that "prune" removes. An object must match all of the filters.
type Prune struct {
	with, without []string
	until         int64 // Unix nanoseconds; 0 is no limit
}

// NewPrune reads the filters "label", "label!" and "until" from their values.
func NewPrune(values map[string][]string, now time.Time) (Prune, error) {
	p := Prune{with: values["label"], without: values["label!"]}
	for _, label := range slices.Concat(p.with, p.without) {
		// No object has a label without a key, so "label!=" of an empty variable would select all.
		if key, _, _ := strings.Cut(label, "="); key == "" {
			return Prune{}, fmt.Errorf("filter label %q: want KEY or KEY=VALUE", label)
		}
	}
	until := values["until"]
	if len(until) > 1 {
		return Prune{}, errors.New("filter until: want one time")
	}
	for _, text := range until {
		var err error
		if p.until, err = ParseTime(text, now); err != nil {
			return Prune{}, fmt.Errorf("filter until %.40q: %w", text, err)
		}
	}
	return p, nil
}

// Matches reports whether an object with these labels, created at a time in Unix nanoseconds, is selected.
func (p Prune) Matches(labels map[string]string, createdAt int64) bool {
	return HasLabels(labels, p.with) && (p.until == 0 || createdAt <= p.until) &&
		!slices.ContainsFunc(p.without, func(label string) bool { return HasLabels(labels, []string{label}) })
}

// Names contains the values of the filter "name" of networks, volumes and containers: regular expressions, each of which
// can match any part of a name. Scripts write "^front$" for exactly one object.
type Names []*regexp.Regexp

// maxSteps limits the steps of all patterns of a filter. A pattern of 30 characters such as "((a{100}){100}){100}" can have millions,
// which need as much memory, and time for each name.
const maxSteps = 2000

// NewNames reads the values of the filter.
func NewNames(values []string) (Names, error) {
	var names Names
	steps := 0
	for _, text := range values {
		parsed, err := syntax.Parse(text, syntax.Perl)
		if err != nil {
			return nil, err
		}
		if steps += stepsOf(parsed); steps > maxSteps {
			return nil, errors.New("the patterns are too long")
		}
		pattern, err := regexp.Compile(text)
		if err != nil {
			return nil, err
		}
		names = append(names, pattern)
	}
	return names, nil
}

// stepsOf returns about how many steps a pattern has when its repetitions are written out, and little more than maxSteps if it has more.
func stepsOf(p *syntax.Regexp) int {
	steps := 1 + len(p.Rune)
	for _, part := range p.Sub {
		if steps += stepsOf(part); steps > maxSteps {
			return steps
		}
	}
	if p.Op == syntax.OpRepeat {
		steps *= max(1, p.Min, p.Max)
	}
	return min(steps, maxSteps+1)
}

// Match reports whether there are no values, or one of them matches the name.
func (n Names) Match(name string) bool {
	return len(n) == 0 || slices.ContainsFunc(n, func(p *regexp.Regexp) bool { return p.MatchString(name) })
}

// IsInUse reports whether the managers refused to remove an object because a service uses it.
func IsInUse(err error) bool {
	return errdefs.IsFailedPrecondition(err) && rpc.RefusalOf(err).GetNotManager() == nil
}

// HasLabels reports whether labels contain all of want, each "key" or "key=value".
func HasLabels(labels map[string]string, want []string) bool {
	return !slices.ContainsFunc(want, func(label string) bool {
		key, value, whole := strings.Cut(label, "=")
		have, ok := labels[key]
		return !ok || whole && have != value
	})
}
