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

	violations []string
	// flags are those of "ctl team update" that permit violations. Not each violation has one.
	flags []string
	// needed has the values in the flags for limits.
	needed map[string]int64
}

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
	c.require(len(m.GetUnknown()) == 0, "a setting that this version does not know")
	for i := range fields.Len() { // Range has no fixed order
		switch f := fields.Get(i); {
		case !m.Has(f):
		case !rule.opens(f.Name()):
			c.require(false, "the setting %s", strings.ReplaceAll(string(f.Name()), "_", " "))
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
func (c *Check) require(ok bool, format string, args ...any) {
	if !ok {
		c.add(fmt.Sprintf(format, args...), "")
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
		c.add(what, "")
	case strings.ContainsAny(entry, " *()[]"):
		c.add(what, "--allow '"+entry+"'")
	default:
		c.add(what, "--allow "+entry)
	}
}

func (c *Check) add(what, flag string) {
	if len(c.violations) == maxViolations || slices.Contains(c.violations, what) {
		return
	}
	c.violations = append(c.violations, what)
	if flag != "" {
		c.flags = append(c.flags, flag)
	}
}

// Failed reports whether the object breaks a rule.
func (c *Check) Failed() bool { return len(c.violations) > 0 }

// Violations returns what the team may not use, as a part of a sentence.
func (c *Check) Violations() string { return strings.Join(c.violations, "; ") }

// Flags returns the flags of "ctl team" that permit violations, quoted for a shell.
func (c *Check) Flags() []string { return c.flags }

// Text names all broken rules.
func (c *Check) Text() string { return "team " + c.team.GetName() + " may not use " + c.Violations() }

// Hint returns the command by which an admin allows the settings.
func (c *Check) Hint() string {
	command := "ctl team update " + strings.Join(c.flags, " ") + " " + c.team.GetName()
	switch {
	case len(c.flags) == 0:
		return "change the settings: an admin cannot allow them for a team"
	case len(c.flags) == len(c.violations):
		return "an admin can allow it: " + command
	}
	return "an admin can allow only a part, so change the rest: " + command
}
