// Command lab runs virtual hosts on this machine for manual experiments: start them, open
// a shell on one, cut its power, or cut the connection between two.
//
// "lab up" starts a keeper, a background process that owns the lab (integration/internal/lab) until
// "lab down". Every other command is a client of the keeper over a unix socket. If the
// keeper dies, its hosts die too. "lab down" or the next lab removes what remains.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/skep-project/skep/integration/internal/lab"
)

const usage = `usage: lab [-at DIR] COMMAND

  up [-hosts N] [-swarm N] [-bin DIR]
                            start the hosts dev01 to devN (5); join the first N to a
                            swarm as managers, the others as workers (0: no swarm);
                            DIR has ctl, containerd and runc (default: beside lab)
  ls                        list the hosts, their state and the network faults
  sh HOST [COMMAND...]      open a shell on a host, or run one command
  kill HOST                 cut the power: all processes end, peers get no reset
  start HOST                restore the power and start the daemon
  pause HOST, resume HOST   suspend all processes of a host; continue them
  partition A B [to|from]   drop all packets between two hosts, or only those from A
                            to B, or only those from B to A
  loss A B PERCENT          drop packets between two hosts at random, both ways
  isolate HOST              drop all packets between a host and the others
  heal                      end all partitions and packet losses
  daemon HOST kill|stop|start   control only the daemon
  image NAME[:TAG]          add nginx, postgres or redis to the lab's registry; the first
                            time on this machine, this downloads Debian packages
  log [-f] HOST             show the log of the daemon; -f follows it
  down                      remove the lab
`

func main() {
	lab.Init()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	switch exit := (exitCode)(0); {
	case errors.As(err, &exit):
		os.Exit(int(exit))
	case err != nil:
		fmt.Fprintln(os.Stderr, "lab:", err)
		os.Exit(1)
	}
}

// An exitCode is the exit code of a command on a host, with which this program exits.
type exitCode int

func (e exitCode) Error() string { return fmt.Sprintf("exit code %d", int(e)) }

// errUsage is returned for an invalid command line.
var errUsage = errors.New("see lab -h")

// labDir is the directory with the socket of a lab's keeper.
type labDir string

func (p labDir) socket() string { return filepath.Join(string(p), "keeper.sock") }
func (p labDir) log() string    { return filepath.Join(string(p), "keeper.log") }

func run(ctx context.Context, args []string, out io.Writer) error {
	flags := flag.NewFlagSet("lab", flag.ContinueOnError)
	flags.SetOutput(out)
	flags.Usage = func() { fmt.Fprint(out, usage) }
	at := flags.String("at", "/run/skep-lab", "directory of the keeper's socket and log")
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return nil
	case err != nil:
		return errUsage
	}
	if flags.NArg() == 0 {
		fmt.Fprint(out, usage)
		return exitCode(2)
	}
	dir, err := filepath.Abs(*at) // the keeper has another working directory
	if err != nil {
		return err
	}
	p, command, rest := labDir(dir), flags.Arg(0), flags.Args()[1:]
	switch command {
	case "up":
		return up(ctx, p, rest, out)
	case "keep":
		return runKeeper(ctx, p, rest)
	case "sh":
		return enter(ctx, p, rest)
	case "log":
		return showLog(ctx, p, rest, out)
	case "image":
		return addImages(ctx, p, rest, out)
	case "down":
		return down(ctx, p, out)
	case "help":
		fmt.Fprint(out, usage)
		return nil
	}
	r, err := ask(ctx, p, flags.Args()...)
	if err == nil {
		_, err = io.WriteString(out, r.Text)
	}
	return err
}
