package firewalld

import (
	"net/netip"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
)

// A RichRule is a rule in the language of firewalld.richlanguage(5).
type RichRule struct {
	Priority int
	// Family is "ipv4", "ipv6", or empty for both.
	Family string
	// HasSource is true if the rule selects sources. Source is invalid if it selects them in another way than by an address and a
	// length, for example by an ipset. NotSource inverts the selection.
	HasSource, NotSource bool
	Source               netip.Prefix
	// Rest is the text after the source: the destination, the element, the log and the action.
	Rest string
	// Action is "accept", "reject" or "drop". It is empty for a rule that does something else.
	Action string

	set       string // the name of the ipset that is the source
	hasLength bool   // the source is written with a length
}

// firewalld lists each rule with its parts in this order, and with all values in double quotes.
var (
	richRuleParts = lazy.Regexp(`^rule(?: priority="(-?\d+)")?(?: family="(\w+)")?( source( NOT)? (\w+)="([^"]*)")? (.*)$`)
	quotedValue   = lazy.Regexp(`"[^"]*"`)
	actionWord    = lazy.Regexp(`(?:^| )(accept|reject|drop)(?: |$)`)
	// withoutCondition matches a Rest without its values that has no destination, no element, and no limit for its action.
	withoutCondition = lazy.Regexp(`^(?:(?:log|nflog|audit) (?:.* )?)?(?:drop|reject(?: type=)?)$`)
)

// ParseRichRule reads a rule as firewalld lists it. Any other text gives a rule without an action.
func ParseRichRule(text string) (r RichRule) {
	parts := richRuleParts().FindStringSubmatch(text)
	if parts == nil {
		return r
	}
	r.Priority, _ = strconv.Atoi(parts[1]) // 0 if there is none
	r.Family, r.HasSource, r.NotSource, r.Rest = parts[2], parts[3] != "", parts[4] != "", parts[7]
	switch parts[5] {
	case "ipset":
		r.set = parts[6]
	case "address":
		r.Source, _ = ParseSource(parts[6])
		r.hasLength = strings.ContainsRune(parts[6], '/')
	}
	if action := actionWord().FindStringSubmatch(quotedValue().ReplaceAllString(r.Rest, "")); action != nil {
		r.Action = action[1]
	}
	return r
}

// Accepts reports whether the rule accepts the packets that it matches.
func (r RichRule) Accepts() bool { return r.Action == "accept" }

// canGetFamily reports whether firewalld takes a copy of the rule for each IP family to which the rule applies. Most types of ICMP
// exist in only one family, and firewalld refuses a rule that names the other one.
func (r RichRule) canGetFamily() bool {
	return r.Family != "" || !strings.Contains(r.Rest, `icmp-type name="`)
}

// Refuses reports whether the rule rejects or drops the packets that it matches.
func (r RichRule) Refuses() bool { return r.Action == "reject" || r.Action == "drop" }

// refusesAll reports whether the rule refuses each packet from its sources.
func (r RichRule) refusesAll() bool {
	return r.Refuses() && withoutCondition().MatchString(quotedValue().ReplaceAllString(r.Rest, ""))
}
