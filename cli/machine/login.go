package machine

import (
	"context"
	"errors"
	"os/exec"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
)

func sshCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "ssh",
		Usage:       "log in to the host of a node, or run a command there",
		ArgsUsage:   "NODE [COMMAND...]",
		Description: "The exit code is that of ssh.",
		Flags: []cli.Flag{
			sshFlag(),
			&cli.BoolFlag{Name: "print", Usage: "print the ssh command instead of running it"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: needNodes,
		Action: inSwarm(s, func(c *cli.Context, j *job) error {
			argv, err := sshArgs(c.String("ssh"))
			if err != nil {
				return err
			}
			a, err := j.findAddress(c.Context, c.Args().First())
			if err != nil {
				return err
			}
			command := c.Args().Tail()
			if len(command) > 0 && command[0] == "--" {
				command = command[1:]
			}
			if argv = slices.Concat(argv, a.args(), command); j.print {
				return s.Println("%s", quote(argv...))
			}
			return login(c.Context, s, argv)
		}),
	}
}

func (j *job) findAddress(ctx context.Context, ref string) (address, error) {
	ctx, stop := context.WithTimeout(ctx, j.limit)
	defer stop()
	nodes, err := j.filterNodes(ctx, nil)
	if err != nil {
		return address{}, err
	}
	n, err := findNode(ref, nodes)
	if err != nil {
		return address{}, err
	}
	return j.addressOf(ctx, n)
}

// login runs ssh with the streams of this program.
func login(ctx context.Context, s *iostreams.Streams, argv []string) error {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = s.In, iostreams.Raw(s.Out), iostreams.Raw(s.Err), endWait
	cmd.Cancel = func() error { return terminate(cmd.Process) }
	err := cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return iostreams.Status(exit.ExitCode())
	}
	return err
}
