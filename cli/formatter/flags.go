package formatter

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/dockerapi/filter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FormatUsage describes --format of a command that prints no table.
const FormatUsage = "print json, or use a Go `TEMPLATE`"

// FormatFlag returns --format of a command that prints no table.
func FormatFlag() cli.Flag {
	return &cli.StringFlag{Name: "format", Aliases: []string{"f"}, Usage: FormatUsage}
}

// TableFormatFlag returns --format of a command that prints a table.
func TableFormatFlag() cli.Flag {
	return &cli.StringFlag{Name: "format", Usage: "print a table or json, or use a Go `TEMPLATE`; \"table TEMPLATE\" adds headings"}
}

// ListFlags returns the flags of a list without filters.
func ListFlags() []cli.Flag {
	return []cli.Flag{
		TableFormatFlag(),
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "show ids only"},
	}
}

// ListFlags returns the flags of a list with these filters.
func (fs Filters) ListFlags() []cli.Flag {
	keys := fs.keys()
	last := len(keys) - 1
	return append([]cli.Flag{&cli.StringSliceFlag{Name: "filter", Aliases: []string{"f"}, KeepSpace: true,
		Usage: "show only objects that match `KEY=VALUE`; KEY is " + strings.Join(keys[:last], ", ") + " or " + keys[last]}}, ListFlags()...)
}

// TaskFlags returns the flags of a list of tasks with these filters.
func (fs Filters) TaskFlags() []cli.Flag {
	return append(fs.ListFlags(),
		&cli.BoolFlag{Name: "no-resolve", Usage: "show ids instead of names"},
		&cli.BoolFlag{Name: "no-trunc", Usage: "do not truncate ids, images and errors"})
}

// OptionsFrom returns the output options of a list. With --no-trunc the table is not fitted to
// the terminal.
func OptionsFrom(s *iostreams.Streams, c *cli.Context) Options {
	l := Options{Format: c.String("format"), Quiet: c.Bool("quiet")}
	if !c.Bool("no-trunc") {
		l.Width = s.Width()
	}
	return l
}

// TaskOptionsFrom returns the output options of a list of tasks.
func TaskOptionsFrom(c *cli.Context) TaskOptions {
	look := TaskOptions{NoTrunc: c.Bool("no-trunc"), IDs: c.Bool("no-resolve"), MarkOlder: c.String("format") != "json"}
	for _, text := range c.StringSlice("filter") {
		if key, value, _ := cutFilter(text); key == "state" {
			look.States = append(look.States, strings.ToLower(value))
		}
	}
	return look
}

// InspectFlags returns the flags of inspect commands.
func InspectFlags() []cli.Flag {
	return []cli.Flag{
		FormatFlag(),
		&cli.BoolFlag{Name: "pretty", Usage: "print in a human-readable format"},
	}
}

// CheckInspect returns an error for flags that exclude each other.
func CheckInspect(c *cli.Context) error {
	if c.Bool("pretty") && c.String("format") != "" {
		return iostreams.UsageError("%s: --pretty and --format cannot be used together", iostreams.CommandPath(c.Command.HelpName))
	}
	return nil
}

// Filters maps the filter keys of a list to functions that add a value to the filter. A
// function returns false for an invalid value.
type Filters map[string]func(f *controlv1.Filter, value string) bool

// The filters of each list.
var (
	byID       = func(f *controlv1.Filter, v string) bool { f.Ids = append(f.Ids, v); return v != "" }
	byName     = func(f *controlv1.Filter, v string) bool { f.Names = append(f.Names, v); return v != "" }
	byLabel    = func(f *controlv1.Filter, v string) bool { f.Labels = append(f.Labels, v); return v != "" }
	byNode     = func(f *controlv1.Filter, v string) bool { f.Nodes = append(f.Nodes, v); return v != "" }
	byPattern  = func(_ *controlv1.Filter, v string) bool { _, err := regexp.Compile(v); return v != "" && err == nil }
	byConstant = func(_ *controlv1.Filter, v string) bool { return v != "" }

	// Nodes contains the filters of "node ls".
	Nodes = Filters{"id": byID, "name": byName, "label": byLabel, "role": byRole, "membership": byMembership,
		"node.label": func(f *controlv1.Filter, v string) bool { f.NodeLabels = append(f.NodeLabels, v); return v != "" }}
	// Services contains the filters of "service ls".
	Services = Filters{"id": byID, "name": byName, "label": byLabel, "mode": byMode}
	// Networks contains the filters of "network ls". ctl applies driver, scope and type itself,
	// because they are the same for all networks, and the pattern of the name.
	Networks = Filters{"id": byID, "name": byPattern, "label": byLabel, "driver": byConstant, "scope": byConstant,
		"type": func(_ *controlv1.Filter, v string) bool {
			return strings.EqualFold(v, "custom") || strings.EqualFold(v, "builtin")
		}}
	// PrunedNetworks contains the filters of "network prune". ctl applies them itself.
	PrunedNetworks = Filters{"label": byConstant, "label!": byConstant, "until": byConstant}
	// Files contains the filters of "secret ls" and "config ls".
	Files = Filters{"id": byID, "name": byName, "label": byLabel}
	// Volumes contains the filters of "volume ls". ctl applies name, driver and dangling itself.
	Volumes = Filters{"name": byPattern, "label": byLabel, "node": byNode, "driver": byConstant,
		"dangling": func(_ *controlv1.Filter, v string) bool {
			return slices.Contains([]string{"true", "false", "1", "0"}, strings.ToLower(v))
		}}
	// PrunedVolumes contains the filters of "volume prune". ctl applies those for labels itself.
	PrunedVolumes = Filters{"name": byName, "label": byLabel, "label!": byConstant, "node": byNode}
	// ServiceTasks contains the filters of "service ps".
	ServiceTasks = Filters{"id": byID, "name": byName, "node": byNode, "desired-state": byDesired, "state": byState}
	// NodeTasks contains the filters of "node ps".
	NodeTasks = Filters{"id": byID, "name": byName, "label": byLabel, "desired-state": byDesired, "state": byState}
)

// keys returns the filter keys, sorted.
func (fs Filters) keys() []string { return slices.Sorted(maps.Keys(fs)) }

// Read returns the filter from the --filter flags.
func (fs Filters) Read(c *cli.Context) (*controlv1.Filter, error) {
	f := &controlv1.Filter{}
	for _, text := range c.StringSlice("filter") {
		if err := fs.add(f, iostreams.CommandPath(c.Command.HelpName), text); err != nil {
			return nil, err
		}
	}
	return f, nil
}

// Values returns the values of the --filter flags by key, for a command that applies them itself.
func (fs Filters) Values(c *cli.Context) (map[string][]string, error) {
	if _, err := fs.Read(c); err != nil {
		return nil, err
	}
	values := map[string][]string{}
	for _, text := range c.StringSlice("filter") {
		key, value, _ := cutFilter(text)
		values[key] = append(values[key], value)
	}
	return values, nil
}

// Selection returns a function that reports whether an object with a name and labels matches the --filter flags. It is for
// networks and volumes: the name must match one of the patterns, and the labels must match all filters, as in Docker.
func (fs Filters) Selection(c *cli.Context) (func(name string, labels map[string]string) bool, error) {
	values, err := fs.Values(c)
	if err != nil {
		return nil, err
	}
	names, err := filter.NewNames(values["name"])
	return func(name string, labels map[string]string) bool {
		return names.Match(name) && filter.HasLabels(labels, values["label"])
	}, err
}

// add adds the text of one --filter flag to f.
func (fs Filters) add(f *controlv1.Filter, command, text string) error {
	key, value, ok := cutFilter(text)
	take, known := fs[key]
	switch {
	case !known:
		return iostreams.WithHint(iostreams.UsageError("%s: unknown filter %q", command, key), "filters are "+strings.Join(fs.keys(), ", "))
	case !ok:
		return iostreams.UsageError("%s: filter %q: want %s=VALUE", command, text, key)
	case !take(f, value):
		err := iostreams.UsageError("%s: filter %q: invalid value", command, text)
		if values := FilterValues(key); len(values) > 0 {
			return iostreams.WithHint(err, "values of "+key+" are "+strings.Join(values, ", "))
		}
		return err
	}
	return nil
}

// FilterValues returns the values of a filter key that has few of them.
func FilterValues(key string) []string {
	switch key {
	case "dangling":
		return []string{"true", "false"}
	case "desired-state":
		return []string{"running", "shutdown", "accepted"}
	case "membership":
		return []string{"accepted", "pending"}
	case "mode":
		return []string{"replicated", "global", "replicated-job", "global-job"}
	case "role":
		return []string{"worker", "manager"}
	case "state":
		return []string{"pending", "preparing", "running", "failed", "rejected", "unknown"}
	case "status":
		return []string{"active", "used", "expired", "revoked"}
	}
	return nil
}

// cutFilter splits the text of a --filter flag into key and value.
func cutFilter(text string) (key, value string, ok bool) {
	key, value, ok = strings.Cut(text, "=")
	return strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value), ok
}

func byRole(f *controlv1.Filter, v string) bool {
	r, ok := modelv1.Role_value["ROLE_"+strings.ToUpper(v)]
	f.Roles = append(f.Roles, modelv1.Role(r))
	return ok && r != 0
}

func byMembership(f *controlv1.Filter, v string) bool {
	m, ok := modelv1.Membership_value["MEMBERSHIP_"+strings.ToUpper(v)]
	f.Memberships = append(f.Memberships, modelv1.Membership(m))
	return ok && m != 0
}

func byMode(f *controlv1.Filter, v string) bool {
	f.Modes = append(f.Modes, v)
	return slices.Contains([]string{"replicated", "global", "replicated-job", "global-job"}, v)
}

// byDesired filters by desired state. A held successor has "ready", so "running" does not match it.
func byDesired(f *controlv1.Filter, v string) bool {
	s, ok := taskstate.Parse(strings.ToLower(v))
	f.Desired = append(f.Desired, s)
	return ok
}

// byState checks the name of a current state. TaskRows applies this filter, not the
// managers.
func byState(_ *controlv1.Filter, v string) bool {
	_, ok := taskstate.Parse(strings.ToLower(v))
	return ok || strings.EqualFold(v, unknownState) || strings.EqualFold(v, withdrawnState)
}
