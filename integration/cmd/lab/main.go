// Command lab starts the lab of "ctl lab" with the registry of the tests, and has the commands that "ctl lab" lacks: faults of
// the network and of single daemons.
//
// Package cli/lab/keeper runs the lab, and the commands of "ctl lab" work on it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab/keeper"
	"github.com/skep-project/skep/integration/internal/lab"
)

const usage = `usage: lab [-dir DIR] COMMAND

  up [-hosts N] [-swarm N] [-bin DIR]
                            start the hosts dev01 to devN (5); join the first N to a
                            swarm as managers, the others as workers (0: no swarm);
                            DIR has ctl, containerd and runc (default: beside lab)
  partition A B [to|from]   drop all packets between two hosts, or only those from A
                            to B, or only those from B to A
  loss A B PERCENT          drop packets between two hosts at random, both ways
  isolate HOST              drop all packets between a host and the others
  heal                      end all partitions and packet losses
  daemon HOST kill|stop     end only the daemon; "ctl lab start HOST" starts it
  image NAME[:TAG]          add nginx, postgres or redis to the lab's registry; the first
                            time on this machine, this downloads Debian packages
  log [-f] HOST             show the log of the daemon; -f follows it

"ctl lab" lists, enters, kills, starts and pauses the hosts, and removes the lab.
`

func main() {
	lab.Init()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "lab:", err)
	}
	if e, ok := errors.AsType[*iostreams.Error](err); ok && e.Hint != "" {
		fmt.Fprintln(os.Stderr, "lab: hint:", e.Hint)
	}
	os.Exit(iostreams.Code(err))
}

// errUsage is returned for an invalid command line.
var errUsage = errors.New("see lab -h")

func run(ctx context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("lab", flag.ContinueOnError)
	flags.SetOutput(out)
	flags.Usage = func() { fmt.Fprint(out, usage) }
	dir := flags.String("dir", os.Getenv(keeper.DirVariable), "")
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return nil
	case err != nil:
		return errUsage
	case flags.NArg() == 0:
		return fmt.Errorf("want a command: %w", errUsage)
	}
	d, err := keeper.ParseDir(*dir)
	if err != nil {
		return err
	}
	command, rest := flags.Arg(0), flags.Args()[1:]
	switch command {
	case "up":
		return up(ctx, d, rest, out)
	case "keep":
		return d.Keep(ctx, &faultyLab{named: map[string]*lab.Host{}, faults: map[string]bool{}})
	case "log":
		return showLog(ctx, d, rest, out)
	case "image":
		return addImages(ctx, d, rest, out)
	case "help":
		fmt.Fprint(out, usage)
		return nil
	}
	if _, ok := hostCommands[command]; !ok {
		return fmt.Errorf(`unknown command %q: %w, and ctl lab --help`, command, errUsage)
	}
	return ask(ctx, d, out, command, rest)
}
