package teamspec

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxAverage is the highest average of a rate limit that Traefik can multiply by a second in 64 bits. After an overflow, it can divide by zero.
const maxAverage = math.MaxInt64 / int64(time.Second)

// An UnreadableLabel is one that Traefik cannot read. Some of these make it panic, and it then updates the routes of no team.
type UnreadableLabel struct {
	Key string
	// OfContainer is false for a label of the service.
	OfContainer bool

	value, fault string
}

// String names the label and its fault, as a part of a sentence.
func (l UnreadableLabel) String() string {
	return fmt.Sprintf("the label %s, which Traefik cannot read (%s)", shown(l.Key), l.fault)
}

// UnreadableLabels returns those of a service and of its containers. s and t may be nil.
func UnreadableLabels(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) (found []UnreadableLabel) {
	add := func(labels map[string]string, ofContainer bool) {
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			if fault := labelFault(key, labels[key]); fault != "" {
				found = append(found, UnreadableLabel{Key: key, OfContainer: ofContainer, value: labels[key], fault: fault})
			}
		}
	}
	add(s.GetLabels(), false)
	add(t.GetContainer().GetLabels(), true)
	return found
}

// Unreadable refuses the wanted labels that are not stored yet, and returns warnings for the others. Settings leaves this rule out,
// because version 0.2 has accepted such labels, and their services must still run, update and roll back.
func (c *Check) Unreadable(wanted, stored []UnreadableLabel) (warnings []string) {
	known := map[UnreadableLabel]bool{}
	for _, l := range stored {
		known[l] = true
	}
	for _, l := range wanted {
		p := at("deploy.labels")
		if l.OfContainer {
			p = at("labels")
		}
		c.require(p.with(l.Key), known[l], "%s", l)
		if known[l] && len(warnings) < maxViolations {
			warnings = append(warnings, fmt.Sprintf("service %s has %s; remove it, because it can stop the routes of all teams", c.object, l))
		}
	}
	return warnings
}

// labelFault returns why Traefik cannot read a label, or "".
func labelFault(key, value string) string {
	switch _, _, setting := splitTraefikKey(key); setting {
	case "": // the other keys that a team may set have no free part
		return ""
	case "ratelimit.average":
		if n, _ := strconv.ParseInt(value, 10, 64); n > maxAverage { // a larger number gives the largest one
			return fmt.Sprint("the value is above ", maxAverage)
		}
	}
	return keyFault(key)
}

// keyFault returns why Traefik cannot split a key into names and indexes, or "".
func keyFault(key string) string {
	for part := range strings.SplitSeq(key, ".") {
		switch {
		case part == "":
			return "a part of the key is empty"
		case part[0] == '[':
			return "a part of the key begins with ["
		case strings.HasSuffix(part, "]") && !strings.Contains(part, "["):
			return "a part of the key ends with ] and has no ["
		}
	}
	return ""
}
