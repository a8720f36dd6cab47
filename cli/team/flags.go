package team

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A unit is the form of a limit on the command line.
type unit struct {
	want  string
	parse func(string) (int64, error)
}

var (
	count = unit{"a whole number from 0 to 2147483648", parseCount}
	size  = unit{`a size such as "512m" or "2g"`, spec.ParseBytes}
	cpus  = unit{`a number of CPUs such as "1.5"`, spec.ParseCPUs}
)

func parseCount(text string) (int64, error) {
	n, err := spec.ParseCount(text)
	return int64(n), err
}

// limits has an entry for each flag of teamspec.Limits.
var limits = map[string]struct {
	// field names the limit in "ls" and "inspect --pretty".
	field, usage string
	unit         unit
	set          func(*modelv1.TeamAmounts, *int64)
}{
	"limit-tasks":   {"Tasks", "at most `N` tasks", count, func(a *modelv1.TeamAmounts, n *int64) { a.Tasks = n }},
	"limit-memory":  {"Memory", "at most `SIZE` as the sum of the memory limits of all tasks", size, func(a *modelv1.TeamAmounts, n *int64) { a.MemoryBytes = n }},
	"limit-cpu":     {"CPUs", "at most `N` reserved CPUs", cpus, func(a *modelv1.TeamAmounts, n *int64) { a.NanoCpus = n }},
	"limit-objects": {"Objects", "at most `N` services, networks, secrets, configs and volumes", count, func(a *modelv1.TeamAmounts, n *int64) { a.Objects = n }},
	"limit-files":   {"Files", "at most `SIZE` of data in secrets and configs", size, func(a *modelv1.TeamAmounts, n *int64) { a.FileBytes = n }},
	"limit-ports":   {"Ports", "at most `N` published ports", count, func(a *modelv1.TeamAmounts, n *int64) { a.Ports = n }},
}

func listFlag(name, usage, unset string) cli.Flag {
	return &cli.StringSliceFlag{Name: name, KeepSpace: true, Usage: usage, DefaultText: unset}
}

// settingFlags returns the flags that create and update share. The help shows defaults, unless that is nil.
func settingFlags(defaults *modelv1.TeamSpec) []cli.Flag {
	flags := []cli.Flag{
		listFlag("stack", "also give the team the names of the stack `NAME`", ""),
		listFlag("allow", "add the exception `KIND=VALUE`; KIND is bind, cap, device, host, identity, label, log-driver, middleware, network, node-port, port, resource, sysctl, ulimit, userns or volume", ""),
		listFlag("constraint", "keep tasks and volumes on the nodes that satisfy `CONSTRAINT`", strings.Join(defaults.GetConstraints(), ", ")),
	}
	addLimit := func(name, usage, unset string) {
		if defaults == nil {
			unset = ""
		}
		flags = append(flags, &cli.StringFlag{Name: name, Usage: usage, DefaultText: unset})
	}
	for _, l := range teamspec.Limits {
		addLimit(l.Flag, limits[l.Flag].usage, l.Format(l.Of(defaults.GetLimits())))
	}
	addLimit("limit-rate", "at most `N` changes a second by the team's users", fmt.Sprint(defaults.GetChangesPerSecond()))
	return append(flags, conn.TimeoutFlag(conn.AnswerTimeout))
}

// addedSettings returns the entries that the command line adds and the limits that it sets, or one error with all faults.
func addedSettings(c *cli.Context) (*modelv1.TeamSpec, error) {
	out := &modelv1.TeamSpec{Stacks: c.StringSlice("stack"), Constraints: c.StringSlice("constraint"), Limits: &modelv1.TeamAmounts{}}
	var faults []string
	for _, text := range c.StringSlice("allow") {
		entry, err := teamspec.ParseAllowance(text) // the normal form has no passwords
		if out.Allow = append(out.Allow, entry); err != nil {
			faults = append(faults, "--allow "+err.Error())
		}
	}
	for _, l := range teamspec.Limits {
		if flag := limits[l.Flag]; c.IsSet(l.Flag) {
			n, err := flag.unit.parse(c.String(l.Flag))
			if flag.set(out.GetLimits(), &n); err != nil {
				faults = append(faults, fmt.Sprintf("--%s %q: want %s", l.Flag, c.String(l.Flag), flag.unit.want))
			}
		}
	}
	if c.IsSet("limit-rate") {
		n, err := spec.ParseCount(c.String("limit-rate"))
		if out.ChangesPerSecond = uint32(n); err != nil || n == 0 {
			faults = append(faults, fmt.Sprintf("--limit-rate %q: want a whole number of at least 1", c.String("limit-rate")))
		}
	}
	if len(faults) > 0 {
		return nil, iostreams.UsageError("%s", strings.Join(faults, "; "))
	}
	return out, nil
}

// changedSpec returns a copy of old without the entries that the command line removes, and with added.
func changedSpec(c *cli.Context, old, added *modelv1.TeamSpec) (*modelv1.TeamSpec, error) {
	next, name := proto.CloneOf(old), old.GetName()
	err := cmp.Or(
		remove(c, "stack-rm", &next.Stacks, strings.ToLower),
		remove(c, "allow-rm", &next.Allow, normalAllowance),
		remove(c, "constraint-rm", &next.Constraints, func(text string) string { return strings.ReplaceAll(text, " ", "") }),
	)
	switch proto.Merge(next, added); {
	case err != nil:
		return nil, iostreams.WithHint(fmt.Errorf("team %s: %w", name, err), fmt.Sprintf(`"ctl team inspect --pretty %s" lists them`, name))
	case !slices.Contains(next.GetStacks(), name):
		return nil, fmt.Errorf("team %s: --stack-rm: a team always has the stack with its name", name)
	case len(next.GetConstraints()) == 0 && slices.Contains(old.GetConstraints(), teamspec.DefaultConstraint): // the managers would add it again
		return nil, iostreams.WithHint(fmt.Errorf("team %s: --constraint-rm: a team without another constraint has %s", name, teamspec.DefaultConstraint),
			"to permit all nodes, managers included, add: --constraint node.platform.os==linux")
	}
	return next, nil
}

// remove deletes the values of a flag from list. A value that is not there is an error: after a typing error, the team would
// silently keep a permission.
func remove(c *cli.Context, flag string, list *[]string, normal func(string) string) error {
	before := slices.Clone(*list)
	for _, text := range c.StringSlice(flag) {
		same := func(entry string) bool { return normal(entry) == normal(text) }
		if !slices.ContainsFunc(before, same) {
			return fmt.Errorf("--%s %q: there is no such entry", flag, normal(text))
		}
		*list = slices.DeleteFunc(*list, same)
	}
	return nil
}

// normalAllowance returns an invalid entry unchanged.
func normalAllowance(text string) string {
	entry, _ := teamspec.ParseAllowance(text)
	return cmp.Or(entry, text)
}
