//go:build !linux

package cli

import (
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
)

func hostCommands(*iostreams.Streams) []*cli.Command {
	return []*cli.Command{linuxCommand("daemon"), linuxCommand("install"), linuxCommand("uninstall"), linuxCommand("host")}
}

func labCommand(*iostreams.Streams) *cli.Command { return linuxCommand("lab") }

// linuxCommand returns a hidden command that accepts any arguments and returns an error.
func linuxCommand(name string) *cli.Command {
	return &cli.Command{
		Name: name, Usage: "needs Linux", Hidden: true, SkipFlagParsing: true, ArgsUsage: "...",
		Action: func(*cli.Context) error {
			return iostreams.WithHint(iostreams.UsageError("%s: this command needs Linux", name), conn.ClientOnlyHint)
		},
	}
}
