package cli

import (
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/backuptask"
	"github.com/skep-project/skep/cli/daemon"
	"github.com/skep-project/skep/cli/host"
	"github.com/skep-project/skep/cli/install"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/lab"
)

// hostCommands returns the commands that make this machine a host.
func hostCommands(s *iostreams.Streams) []*cli.Command {
	return []*cli.Command{
		daemon.Command(s), daemon.DNSServerCommand(s), daemon.TunnelCommand(s), daemon.LogWriterCommand(s), backuptask.Command(s),
		install.Command(s, func() *cli.App { return newApp(s) }), install.UninstallCommand(s), host.Command(s),
	}
}

func labCommand(s *iostreams.Streams) *cli.Command { return lab.Command(s) }
