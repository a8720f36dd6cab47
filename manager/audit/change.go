package audit

import "math"

// A Change is a setting that an object has gained or lost, or that has changed.
type Change struct {
	// Change is "added", "removed" or "changed", and "exposed" or "possibly exposed" for a secret of a removed node. Kind is such as "bind mount".
	Change string `json:"change"`
	Kind   string `json:"kind"`
	// Value is such as "/etc:/host:ro". It is empty for a setting that is only named.
	Value string `json:"value,omitempty"`
	// Omitted is the number of such changes for which the record had no room. Value is then empty.
	Omitted uint32 `json:"omitted,omitempty"`
}

// ChangeBytes is the room for the changes with values in one record. [Fit] counts the others.
const ChangeBytes = 4 << 10

// maxBytesBeforeChange is the length of a line from which it only counts further changes. A leader that calls [Fit] stays below it.
// Every replica must have the same limit.
const maxBytesBeforeChange = 12 << 10

// Fit selects the changes whose values fit into room bytes of a line, and keeps their order. The most important changes must come first.
// Each kind gets room for its first changes before any kind gets more, so that many changes of one kind do not displace another kind.
// A Change with Omitted stands in the place of the first change of each kind that did not fit.
func Fit(changes []Change, room int) []Change {
	group := func(c Change) Change { return Change{Change: c.Change, Kind: c.Kind} }
	fits := make([]bool, len(changes))
	omitted := map[Change]uint32{}
	for _, share := range []int{1, 4, math.MaxInt} {
		seen := map[Change]int{}
		clear(omitted)
		for i, c := range changes {
			if seen[group(c)]++; fits[i] || seen[group(c)] > share {
				continue
			}
			var w writer
			switch w.change(c); {
			case c.Value == "": // a count would be longer than the name
				fits[i] = true
			case omitted[group(c)] == 0 && len(w.buf) < room:
				fits[i], room = true, room-len(w.buf)-len(",")
			default:
				omitted[group(c)]++
			}
		}
	}
	var out []Change
	for i, c := range changes {
		if g := group(c); fits[i] {
			out = append(out, c)
		} else if n := omitted[g]; n > 0 {
			delete(omitted, g)
			g.Omitted = n
			out = append(out, g)
		}
	}
	return out
}

func (w *writer) changes(list []Change) {
	if len(list) == 0 {
		return
	}
	w.key("changes")
	w.buf = append(w.buf, '[')
	for i, c := range list {
		if i > 0 {
			w.buf = append(w.buf, ',')
		}
		if len(w.buf) >= maxBytesBeforeChange {
			rest := Change{Change: "changed", Kind: "settings"}
			for _, c := range list[i:] {
				rest.Omitted += max(1, c.Omitted)
			}
			w.change(rest)
			break
		}
		w.change(c)
	}
	w.buf = append(w.buf, ']')
}

func (w *writer) change(c Change) {
	w.buf = append(w.buf, '{')
	w.text("change", c.Change)
	w.text("kind", c.Kind)
	w.optional("value", c.Value)
	w.count("omitted", uint64(c.Omitted))
	w.buf = append(w.buf, '}')
}
