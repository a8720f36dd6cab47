package daemon

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/firstgc"
	"github.com/skep-project/skep/internal/phrase"
)

// A detachedCommand is a hidden command that the daemon starts as a process that outlives it.
type detachedCommand struct {
	name, usage string
	flags       []*cli.StringFlag // all are required
	// run runs the process until the command's context ends. It calls ready once the process works.
	run func(c *cli.Context, log *slog.Logger, reload <-chan os.Signal, ready func()) error
}

func (d detachedCommand) command(s *iostreams.Streams) *cli.Command {
	flags := logFlags()
	for _, f := range d.flags {
		flags = append(flags, f)
	}
	return &cli.Command{Name: d.name, Usage: d.usage, Hidden: true, Flags: flags, Action: func(c *cli.Context) error { return d.start(c, s) }}
}

func (d detachedCommand) start(c *cli.Context, s *iostreams.Streams) error {
	if err := protectMemory(); err != nil { // the daemon's own protection ends with exec
		return err
	}
	reload := make(chan os.Signal, 1)
	signal.Notify(reload, syscall.SIGHUP) // first, because without it the signal ends the process
	defer signal.Stop(reload)
	log, level, err := newLog(s.Err, c.String("log-level"), c.String("log-format"), s.Getenv("JOURNAL_STREAM"))
	if err != nil {
		return err
	}
	if c.Args().Present() {
		return iostreams.UsageError("%s: %s", d.name, phrase.UnexpectedArgument(c.Args().First()))
	}
	var names []string
	missing := false
	for _, f := range d.flags {
		names = append(names, "--"+f.Name)
		missing = missing || c.String(f.Name) == ""
	}
	if missing {
		return iostreams.UsageError("%s: %s are required", d.name, strings.Join(names, " and "))
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(c.Context))
	defer stop()
	toggleDebug(ctx, log, level)
	firstgc.End()
	return d.run(c, log, reload, func() {
		log.Info("process is ready", "name", d.name, "pid", os.Getpid())
		detached.ReportReady()
	})
}
