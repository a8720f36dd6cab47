package teamspec

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxViolations limits the broken rules that a Check names. It leaves out further ones.
const maxViolations = 50

// A Check collects the rules of a team that one object breaks.
type Check struct {
	team        *modelv1.TeamSpec
	object      string
	networkName func(id []byte) string

	violations []violation
	// advice has the settings that are allowed, but with which no task would run. A refusal names them too.
	advice []Part
	// needed has the values in the flags for limits.
	needed map[string]int64
}

// A violation is one broken rule.
type violation struct {
	// what is the part of a sentence that names the setting.
	what string
	// flag is that of "ctl team update" which permits the setting. Empty: no admin can allow it, and the user must change it at its place.
	flag string
	at   place
}

// A place has the keys that lead from an object to one of its settings in a stack file. Nil means the object itself.
type place []string

// at returns the place with the keys between the dots.
func at(keys string) place { return strings.Split(keys, ".") }

func (p place) with(key string) place { return append(slices.Clip(p), key) }

// NewCheck begins the check of the object with a name. networkName returns "" for a network that does not exist; only
// templates need it.
func NewCheck(team *modelv1.TeamSpec, object string, networkName func(id []byte) string) *Check {
	return &Check{team: team, object: object, networkName: networkName, needed: map[string]int64{}}
}

// Settings checks specs and templates, which may be nil.
func (c *Check) Settings(messages ...proto.Message) {
	for _, m := range messages {
		if m.ProtoReflect().IsValid() {
			c.walk(m.ProtoReflect())
		}
	}
}

func (c *Check) walk(m protoreflect.Message) {
	rule, fields := fieldRules[m.Descriptor().Name()], m.Descriptor().Fields()
	c.require(nil, len(m.GetUnknown()) == 0, "a setting that this version does not know")
	for i := range fields.Len() { // Range has no fixed order
		switch f := fields.Get(i); {
		case !m.Has(f):
		case !rule.opens(f.Name()):
			c.require(refusedPlaces[f.Name()], false, "the setting %s", strings.ReplaceAll(string(f.Name()), "_", " "))
		case f.IsMap() || f.Message() == nil:
		case f.IsList():
			for list, j := m.Get(f).List(), 0; j < list.Len(); j++ {
				c.walk(list.Get(j).Message())
			}
		default:
			c.walk(m.Get(f).Message())
		}
	}
	if rule.check != nil {
		rule.check(c, m.Interface())
	}
}

// require records a violation that no admin can allow, unless ok is true.
func (c *Check) require(p place, ok bool, format string, args ...any) {
	if !ok {
		c.add(violation{what: fmt.Sprintf(format, args...), at: p})
	}
}

// requireAllowed records the violation what, unless an admin has allowed the value.
func (c *Check) requireAllowed(kind AllowKind, value, what string) {
	if Allows(c.team, kind, value) || len(c.violations) == maxViolations {
		return
	}
	entry := string(kind) + "=" + value
	switch normal, _ := ParseAllowance(entry); {
	case normal != entry:
		c.add(violation{what: what})
	case strings.ContainsAny(entry, " *()[]"):
		c.add(violation{what: what, flag: "--allow '" + entry + "'"})
	default:
		c.add(violation{what: what, flag: "--allow " + entry})
	}
}

func (c *Check) add(v violation) {
	same := func(other violation) bool { return other.what == v.what && slices.Equal(other.at, v.at) }
	if len(c.violations) < maxViolations && !slices.ContainsFunc(c.violations, same) {
		c.violations = append(c.violations, v)
	}
}

// Failed reports whether the object breaks a rule.
func (c *Check) Failed() bool { return len(c.violations) > 0 }

// Violations returns what the team may not use, as a part of a sentence.
func (c *Check) Violations() string {
	var texts []string
	for _, v := range c.violations {
		if !slices.Contains(texts, v.what) {
			texts = append(texts, v.what)
		}
	}
	return strings.Join(texts, "; ")
}

// Flags returns the flags of "ctl team" that permit violations, quoted for a shell.
func (c *Check) Flags() (flags []string) {
	for _, v := range c.violations {
		if v.flag != "" {
			flags = append(flags, v.flag)
		}
	}
	return flags
}

// Text names all broken rules.
func (c *Check) Text() string { return "team " + c.team.GetName() + " may not use " + c.Violations() }

// Hint returns the command by which an admin allows the settings.
func (c *Check) Hint() string {
	flags := c.Flags()
	command := "ctl team update " + strings.Join(flags, " ") + " " + c.team.GetName()
	switch len(flags) {
	case 0:
		return "change the settings: an admin cannot allow them for a team"
	case len(c.violations):
		return "an admin can allow it: " + command
	}
	return "an admin can allow only a part, so change the rest: " + command
}

// A Part has the broken rules that one step ends: a command of an admin, or the change of one setting.
type Part struct {
	Text, Hint string
	// Keys lead from the object to the setting in a stack file. Nil means the object itself.
	Keys []string
}

// Parts returns one part for all that an admin can allow, and then one for each setting that the user must change.
func (c *Check) Parts() (parts []Part) {
	allowable := Check{team: c.team}
	for _, v := range c.violations {
		if v.flag != "" {
			allowable.add(v)
			continue
		}
		single := Check{team: c.team, violations: []violation{v}}
		parts = append(parts, Part{Text: single.Text(), Hint: "change or remove this setting: an admin cannot allow it", Keys: v.at})
	}
	if allowable.Failed() {
		parts = slices.Insert(parts, 0, Part{Text: allowable.Text(), Hint: allowable.Hint()})
	}
	if c.Failed() {
		parts = append(parts, c.advice...)
	}
	return parts
}
