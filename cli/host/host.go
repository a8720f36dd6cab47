// Package host contains "ctl host check", which tells whether this machine can run Skep. It also reads the settings of the daemon,
// for that command and for "ctl install".
//
// Package agent/hostcheck runs the checks.
//
// Invariant: the exit code is 0 only if every check has run, and none has found that Skep does not work.
package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/agent/hostcheck"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/hostreport"
)

// Command returns "ctl host".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "host",
		Usage: "check this machine",
		Subcommands: []*cli.Command{{
			Name:  "check",
			Usage: "try whether this machine can run Skep, and list the commands that fix its problems",
			Description: "Run the command as root, before or after the installation. It does not need a daemon, and changes nothing. It takes the flags of the daemon from " +
				SettingsFile + ". The exit code is 1 if something does not work or was not checked.",
			Flags: []cli.Flag{
				formatter.FormatFlag(),
				&cli.BoolFlag{Name: "worker", Usage: "check for a worker, which does not need the port of a manager"},
				&cli.UintFlag{Name: "manager-port", Usage: "check for a manager that listens on the TCP `PORT`", DefaultText: "2377"},
				&cli.UintFlag{Name: "data-path-port", Usage: "check for a swarm whose containers use the UDP `PORT`, such as 4789 without encryption", DefaultText: "51820"},
			},
			Action: func(c *cli.Context) error { return check(c, s) },
		}},
	}
}

func check(c *cli.Context, s *iostreams.Streams) error {
	switch {
	case c.Args().Present():
		return iostreams.UsageError("host check: want no arguments")
	case c.String("host") != "", c.String("context") != "":
		return iostreams.WithHint(iostreams.UsageError("host check: the command checks only this machine, and takes neither --host nor --context"),
			"ctl machine ssh NODE sudo ctl host check")
	case max(c.Uint("manager-port"), c.Uint("data-path-port")) > math.MaxUint16:
		return iostreams.UsageError("host check: want ports up to %d", math.MaxUint16)
	}
	if err := AddSystemPath(); err != nil {
		return err
	}
	text, _ := os.ReadFile(SettingsFile) // without the file, the defaults apply
	settings := ParseSettings(string(text))
	settings.RunDir = cmp.Or(c.String("run-dir"), settings.RunDir)
	settings.IsWorker, settings.ManagerPort, settings.DataPort = c.Bool("worker"), uint16(c.Uint("manager-port")), uint16(c.Uint("data-path-port"))
	name, err := os.Hostname()
	if err != nil {
		return fmt.Errorf("host check: read the host name: %w", err)
	}
	report := hostreport.Report{Host: name, Checks: hostcheck.Run(c.Context, settings)}
	if err := c.Context.Err(); err != nil {
		return err
	}
	if format := c.String("format"); format != "" {
		err = formatter.One(s.Out, format, report)
	} else {
		err = s.Println("%s", reportText(report))
	}
	return cmp.Or(err, verdict(report, os.Geteuid() == 0))
}

// AddSystemPath lets this process find the programs that the daemon finds. su keeps a PATH without their directories.
func AddSystemPath() error { return os.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin") }

// WarnOfProblems runs the checks, and prints only the problems.
func WarnOfProblems(ctx context.Context, s *iostreams.Streams, settings hostcheck.Host) {
	problems := hostreport.Problems(hostcheck.Run(ctx, settings))
	if ctx.Err() != nil {
		return // the results can be those of the interruption
	}
	for _, p := range problems {
		s.Warn(p.Warning())
	}
}

// reportText returns a line for each check, with the command below it, and a summary.
func reportText(r hostreport.Report) string {
	width := 0
	for _, c := range r.Checks {
		width = max(width, len(c.Name))
	}
	var b strings.Builder
	for _, c := range r.Checks {
		fmt.Fprintf(&b, "%-*s  %s\n", width, c.Name, c.Text())
		if c.Command != "" {
			fmt.Fprintf(&b, "%-*s  fix: %s\n", width, "", c.Command)
		}
	}
	switch n := countStatuses(r); {
	case n[hostreport.Broken] > 0:
		fmt.Fprintf(&b, "\n%s fails %s.", r.Host, formatter.Count(n[hostreport.Broken], "check"))
	case n[hostreport.Unchecked] > 0:
		fmt.Fprintf(&b, "\n%s was not checked completely.", r.Host)
	case n[hostreport.Limited] > 0:
		fmt.Fprintf(&b, "\n%s can run Skep, with %s.", r.Host, formatter.Count(n[hostreport.Limited], "limit"))
	default:
		fmt.Fprintf(&b, "\n%s can run Skep.", r.Host)
	}
	return b.String()
}

// verdict returns the error that sets the exit code.
func verdict(r hostreport.Report, asRoot bool) error {
	switch n := countStatuses(r); {
	case n[hostreport.Unchecked] > 0 && !asRoot:
		return iostreams.WithHint(errors.New("host check: only root can run all checks"), "run the command with sudo")
	case n[hostreport.Unchecked] > 0, n[hostreport.Broken] > 0:
		return iostreams.Status(iostreams.ExitError)
	}
	return nil
}

// countStatuses counts the checks that have a result with each status.
func countStatuses(r hostreport.Report) map[hostreport.Status]uint64 {
	n, counted := map[hostreport.Status]uint64{}, map[hostreport.Result]bool{}
	for _, c := range r.Checks {
		if key := (hostreport.Result{Name: c.Name, Status: c.Status}); !counted[key] {
			counted[key] = true
			n[c.Status]++
		}
	}
	return n
}
