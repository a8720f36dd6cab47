// Package machine implements "ctl machine", which installs, upgrades and removes Skep on other hosts through the operator's ssh.
//
// It owns the labels that say how a node is reached, the commands that run on the hosts, and their order. On a host,
// "ctl install" or the package manager changes the files, and the daemon owns the node. Package release checks what is installed.
//
// Invariants: no host changes before ssh has connected to all of them. A token or password is never in a command line. Text from
// a host or a manager reaches ssh and a shell only after a check, or quoted.
package machine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Command returns "ctl machine".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "machine",
		Usage: "install, upgrade and remove hosts over SSH",
		Subcommands: []*cli.Command{
			addCommand(s), cloudInitCommand(s), initCommand(s), lsCommand(s), restartCommand(s), rmCommand(s), sshCommand(s), upgradeCommand(s),
		},
	}
}

// A job is one run of a command.
type job struct {
	s   *iostreams.Streams
	api controlv1.ControlClient // safe for concurrent use; nil for init
	// local means that api is the daemon of this host.
	local bool
	ssh   connector
	// limit is the time for one step on one host.
	limit time.Duration
	// deadline is the time for which the tasks of a node that is removed wait for their successors; negative for never.
	deadline time.Duration
	// parallel is the number of hosts that run a step at the same time.
	parallel int
	// print means that the job prints its commands instead of running them.
	print bool
}

// defaultParallel keeps the copies from sharing a slow link until each of them takes too long.
const defaultParallel = 8

func sshFlag() cli.Flag {
	return &cli.StringFlag{Name: "ssh", Value: "ssh", Usage: "connect with `COMMAND`, such as \"ssh -i KEY -J JUMPHOST\""}
}

// jobFlags returns the flags that newJob reads, after those of a command.
func jobFlags(own ...cli.Flag) []cli.Flag {
	return append(own, sshFlag(),
		&cli.BoolFlag{Name: "ask-sudo", Usage: "ask for the password of sudo, once for all hosts"},
		&cli.BoolFlag{Name: "print", Usage: "print the commands for each host instead of running them"},
		&cli.DurationFlag{Name: "timeout", Value: conn.TaskTimeout, Usage: "give up when a step on a host takes longer than `TIME`"},
	)
}

func parallelFlag(what string) cli.Flag {
	return &cli.UintFlag{Name: "parallel", Value: defaultParallel, Usage: what + " `NUMBER` hosts at the same time"}
}

// withJob returns the action that runs act.
func withJob(s *iostreams.Streams, act func(c *cli.Context, j *job) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		j := &job{s: s, limit: c.Duration("timeout"), parallel: defaultParallel, print: c.Bool("print")}
		if c.IsSet("parallel") {
			j.parallel = int(min(c.Uint("parallel"), 1<<16))
		}
		argv, err := sshArgs(c.String("ssh"))
		switch {
		case err != nil:
			return err
		case j.limit <= 0:
			return iostreams.UsageError("--timeout %v: must be greater than 0", j.limit)
		case j.parallel == 0:
			return iostreams.UsageError("--parallel 0: want at least 1")
		case c.Bool("ask-sudo") && s.Ask == nil:
			return iostreams.UsageError("--ask-sudo needs a terminal")
		}
		j.ssh = &sshProgram{s: s, argv: argv, askSudo: c.Bool("ask-sudo"), separate: !hasControlMaster}
		return act(c, j)
	}
}

// inSwarm is withJob for a command that calls the managers.
func inSwarm(s *iostreams.Streams, act func(c *cli.Context, j *job) error) cli.ActionFunc {
	return withJob(s, func(c *cli.Context, j *job) error {
		// The errors of conn.With have the exit code and the hint for a daemon that does not answer.
		err := conn.With(s, func(ctx context.Context, _ *cli.Context, api *conn.Conn) error {
			remote, err := conn.CurrentRemote(ctx, api)
			j.local = remote == nil
			return err
		})(c)
		if err != nil {
			return err
		}
		client := conn.NewClient(c, s)
		defer client.Close()
		j.api = controlv1.NewControlClient(client)
		return act(c, j)
	})
}

// requireAdmin returns an error if the managers would refuse the user after a host has changed.
func requireAdmin(c *cli.Context, s *iostreams.Streams) error {
	role, err := conn.NewClient(c, s).Role()
	if err != nil || role == modelv1.UserRole_USER_ROLE_UNSPECIFIED || role == modelv1.UserRole_USER_ROLE_ADMIN || c.Bool("print") {
		return err
	}
	return iostreams.WithHint(fmt.Errorf("%s: the role admin is required, and you have the role %s", iostreams.CommandPath(c.Command.HelpName), rpc.RoleName(role)),
		"ask an admin for a user who has it: ctl user create NAME --role admin -o FILE")
}

// hintOf returns the hint of an error, or "".
func hintOf(err error) string {
	if e, ok := errors.AsType[*iostreams.Error](err); ok && e.Hint != "" {
		return e.Hint
	}
	return rpc.HintOf(err)
}

// alsoHint returns err with a hint after its own.
func alsoHint(err error, hint string) error {
	if own := hintOf(err); own != "" {
		hint = own + "; " + hint
	}
	return &iostreams.Error{Code: iostreams.Code(err), Hint: hint, Err: err}
}

// partial returns err with the exit code of a command that has succeeded for other hosts.
func partial(err error) error {
	if err == nil {
		return nil
	}
	return &iostreams.Error{Code: iostreams.ExitPartial, Hint: hintOf(err), Err: err}
}
