package objects

import (
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
)

// Required returns a usage error if the command line names no object of a kind. hint says how to
// list the objects.
func Required(kind, hint string) cli.BeforeFunc {
	return func(c *cli.Context) error {
		if c.Args().Present() {
			return nil
		}
		return iostreams.WithHint(iostreams.UsageError("%s: no %s given", iostreams.CommandPath(c.Command.HelpName), kind), hint)
	}
}

// One returns a usage error if the command line does not name exactly one object of a kind. hint says how to list
// the objects.
func One(kind, hint string) cli.BeforeFunc {
	return func(c *cli.Context) error {
		if err := Required(kind, hint)(c); err != nil {
			return err
		}
		if n := c.Args().Len(); n > 1 {
			return iostreams.WithHint(iostreams.UsageError("%s: want one %s, got %d", iostreams.CommandPath(c.Command.HelpName), kind, n), Usage(c))
		}
		return nil
	}
}

// Usage returns a hint with the form of the command line.
func Usage(c *cli.Context) string {
	return strconv.Quote(c.Command.HelpName + " [OPTION...] " + c.Command.ArgsUsage)
}
