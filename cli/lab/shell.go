package lab

import (
	"cmp"
	"fmt"
	"os/exec"
	"slices"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab/keeper"
)

// shell replaces this process by one on a host, which so has its terminal, signals and exit code.
func shell(c *cli.Context, s *iostreams.Streams, d keeper.Dir) error {
	if !c.Args().Present() {
		return hostUsage(c, "a host")
	}
	host, argv := c.Args().First(), c.Args().Tail()
	r, err := d.Ask(c.Context, keeper.VerbEnter, host)
	if err != nil {
		return err
	}
	if len(argv) > 0 && argv[0] == "--" {
		argv = argv[1:]
	}
	if len(argv) == 0 {
		argv = []string{"sh"}
		if _, err := exec.LookPath("bash"); err == nil {
			argv = []string{"bash", "--norc", "--noprofile"} // the files of the machine's root would replace PATH and the prompt
		}
	}
	program, err := exec.LookPath(r.Command[0])
	if err != nil {
		return iostreams.WithHint(fmt.Errorf("enter %s: %w", host, err), "install the package util-linux")
	}
	own := []string{"TERM=" + cmp.Or(s.Getenv("TERM"), "dumb"), "PS1=" + host + "$ ", "HISTFILE=/tmp/.history"}
	environment := (&exec.Cmd{Env: append(r.Environment, own...)}).Environ() // with the last value of each variable
	return fmt.Errorf("enter %s: %w", host, syscall.Exec(program, slices.Concat(r.Command, argv), environment))
}
