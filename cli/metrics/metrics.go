// Package metrics implements "ctl metrics", which prints the files for Prometheus and Grafana.
//
// Package packaging contains the files, and the daemon serves the metrics.
package metrics

import (
	"io"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/packaging"
)

// Command returns "ctl metrics".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "metrics",
		Usage:       "print files for Prometheus and Grafana",
		Description: "A daemon serves its metrics if it has the flag --metrics-addr. The packages contain the same files in /usr/share/skep.",
		Subcommands: []*cli.Command{
			printer(s, "alerts", "print alerting rules for Prometheus", packaging.Alerts),
			printer(s, "dashboard", "print a dashboard for Grafana", packaging.Dashboard),
		},
	}
}

func printer(s *iostreams.Streams, name, usage, text string) *cli.Command {
	return &cli.Command{Name: name, Usage: usage, Action: func(c *cli.Context) error {
		if c.Args().Present() {
			return iostreams.UsageError("metrics %s: unexpected argument %q", name, c.Args().First())
		}
		_, err := io.WriteString(s.Out, text)
		return err
	}}
}
