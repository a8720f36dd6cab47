package swarm

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func check(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "check",
		Usage: "list where the swarm is weaker than it could be, and the commands that fix it",
		Description: "The worst finding comes first. The command changes nothing. The exit code is 1 if there is a finding other than volume-backups, node-loss and registry-loss. " +
			"Read each command before you run it: a service can need what it removes. Replace words in capital letters.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "skip", Usage: "accept the risk of the check `NAME`, or with NAME:OBJECT only for that service, node, user or token"},
			formatter.FormatFlag(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			skip := c.StringSlice("skip")
			resp, err := conn.Read(ctx, api, controlv1.ControlClient.CheckSwarm, &controlv1.CheckSwarmRequest{Advisory: unskipped(skip), AskRegistries: true})
			if err != nil {
				return err
			}
			r, err := newCheckReport(resp.GetChecks(), skip)
			if err != nil {
				return err
			}
			if format := c.String("format"); format != "" {
				err = formatter.One(s.Out, format, r)
			} else {
				err = s.Println("%s", r.text())
			}
			if err == nil && slices.ContainsFunc(r.Findings, finding.fails) {
				return iostreams.Status(iostreams.ExitError)
			}
			return err
		}),
	}
}

// A checkReport is the output of "swarm check". Fields are added but never removed.
type checkReport struct {
	Findings []finding
	// Skipped has the checks whose weaknesses were all accepted or that did not run completely, and Passed those that have none.
	Skipped, Passed []string
	// NotChecked says what the checks could not examine, and why. Each line begins with the name of a check.
	NotChecked []string `json:",omitempty"`
}

type finding struct {
	Name, Severity, Risk string
	Objects              []weakObject
	// Omitted counts the objects beyond those in Objects.
	Omitted uint32 `json:",omitempty"`
}

// advisoryChecks set no exit code, because their findings are usual in a swarm that is secure, such as a pinned database.
var advisoryChecks = formatter.AdvisoryChecks()

// unskipped returns the advisory checks that the managers must run. In a large swarm, node-loss takes seconds.
func unskipped(skip []string) []string {
	return slices.DeleteFunc(slices.Clone(advisoryChecks), func(name string) bool { return slices.Contains(skip, name) })
}

// fails reports whether the finding sets the exit code.
func (f finding) fails() bool { return !slices.Contains(advisoryChecks, f.Name) }

type weakObject struct {
	Name, Detail string
	Commands     []string
}

// newCheckReport leaves out what skip names. It refuses an unknown check, so that a typing error is not silent.
func newCheckReport(checks []*controlv1.SwarmCheck, skip []string) (checkReport, error) {
	r := checkReport{Findings: []finding{}, Skipped: []string{}, Passed: []string{}}
	var names []string
	for _, c := range checks {
		names = append(names, c.GetName())
		f := finding{Name: c.GetName(), Severity: formatter.Severity(c.GetSeverity()), Risk: c.GetRisk(), Objects: []weakObject{}, Omitted: c.GetOmitted()}
		for _, w := range c.GetWeaknesses() {
			if !slices.Contains(skip, f.Name+":"+w.GetObject()) {
				f.Objects = append(f.Objects, weakObject{w.GetObject(), w.GetDetail(), append([]string{}, w.GetCommands()...)})
			}
		}
		for _, line := range c.GetNotChecked() {
			r.NotChecked = append(r.NotChecked, f.Name+" has not checked "+line)
		}
		switch {
		case len(c.GetWeaknesses()) == 0 && len(c.GetNotChecked()) == 0:
			r.Passed = append(r.Passed, f.Name)
		case slices.Contains(skip, f.Name), len(f.Objects) == 0 && f.Omitted == 0:
			r.Skipped = append(r.Skipped, f.Name)
		default:
			r.Findings = append(r.Findings, f)
		}
	}
	for _, name := range advisoryChecks {
		if slices.Contains(skip, name) && !slices.Contains(names, name) {
			names, r.Skipped = append(names, name), append(r.Skipped, name)
		}
	}
	for _, text := range skip {
		if name, _, _ := strings.Cut(text, ":"); !slices.Contains(names, name) {
			return r, iostreams.WithHint(iostreams.UsageError("--skip %q: there is no such check", text), "the checks are "+strings.Join(names, ", "))
		}
	}
	return r, nil
}

func (r checkReport) text() string {
	var b strings.Builder
	for _, f := range r.Findings {
		fmt.Fprintf(&b, "%s (%s): %s\n", f.Name, f.Severity, f.Risk)
		for _, o := range f.Objects {
			fmt.Fprintf(&b, "  %s: %s\n", o.Name, o.Detail)
			for _, command := range o.Commands {
				fmt.Fprintf(&b, "    %s\n", command)
			}
		}
		if f.Omitted > 0 {
			fmt.Fprintf(&b, "  and %d more\n", f.Omitted)
		}
		b.WriteString("\n")
	}
	if len(r.NotChecked) > 0 {
		b.WriteString(strings.Join(r.NotChecked, "\n") + "\n\n")
	}
	fmt.Fprintf(&b, "%s, %d passed, %d skipped", formatter.Count(uint64(len(r.Findings)), "finding"), len(r.Passed), len(r.Skipped))
	return b.String()
}
