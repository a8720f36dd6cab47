// Package cli builds ctl's command tree and runs it.
//
// It owns the root command, "ctl info" and "ctl version". Each other noun has its own
// package below this one; the daemon is in cli/daemon.
package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/argv"
	"github.com/skep-project/skep/cli/audit"
	"github.com/skep-project/skep/cli/completion"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/container"
	"github.com/skep-project/skep/cli/contexts"
	"github.com/skep-project/skep/cli/cp"
	"github.com/skep-project/skep/cli/events"
	"github.com/skep-project/skep/cli/exec"
	"github.com/skep-project/skep/cli/explain"
	"github.com/skep-project/skep/cli/image"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/issuer"
	"github.com/skep-project/skep/cli/login"
	"github.com/skep-project/skep/cli/machine"
	"github.com/skep-project/skep/cli/man"
	"github.com/skep-project/skep/cli/metrics"
	"github.com/skep-project/skep/cli/network"
	"github.com/skep-project/skep/cli/node"
	"github.com/skep-project/skep/cli/portforward"
	"github.com/skep-project/skep/cli/role"
	"github.com/skep-project/skep/cli/secret"
	"github.com/skep-project/skep/cli/service"
	"github.com/skep-project/skep/cli/stack"
	"github.com/skep-project/skep/cli/stats"
	"github.com/skep-project/skep/cli/support"
	"github.com/skep-project/skep/cli/swarm"
	"github.com/skep-project/skep/cli/team"
	"github.com/skep-project/skep/cli/top"
	"github.com/skep-project/skep/cli/ui"
	"github.com/skep-project/skep/cli/user"
	"github.com/skep-project/skep/cli/volume"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
)

// Main runs ctl with args, whose first element is the program's name. It returns an exit
// code of package say. ctx ends when the user interrupts.
func Main(ctx context.Context, args []string, streams iostreams.Streams) int {
	s := streams.WithDefaults()
	s.ProtectTerminal(args)
	return iostreams.Report(s.Err, run(ctx, args, s), rpc.HintOf)
}

func run(ctx context.Context, args []string, s *iostreams.Streams) error {
	app := newApp(s)
	ordered, err := argv.Order(app, argsBelongToContainer, args[min(1, len(args)):])
	if err != nil {
		return err
	}
	if path, ok := helpPath(ordered); ok {
		return man.PrintHelp(s, app, path)
	}
	return app.RunContext(ctx, append([]string{app.Name}, ordered...))
}

// helpPath returns the path of the command whose help ordered asks for. ordered is a result of argv.Order.
func helpPath(ordered []string) (path []string, ok bool) {
	for _, word := range ordered {
		switch {
		case word == "--":
			return nil, false
		case word == "--help", word == "--help=true":
			return path, true
		case !strings.HasPrefix(word, "-"):
			path = append(path, word)
		}
	}
	return nil, false
}

func newApp(s *iostreams.Streams) *cli.App {
	app := &cli.App{
		Name:                      "ctl",
		Usage:                     "run and operate a swarm of containers",
		Description:               exitCodes,
		Flags:                     append(conn.RootFlags(), helpFlag(), &cli.BoolFlag{Name: "version", Aliases: []string{"v"}, Usage: "show the version of ctl", DisableDefaultText: true}),
		Action:                    rootAction(s),
		HideHelp:                  true, // every command has its own help flag, because the library modifies its shared one
		HideVersion:               true,
		Commands:                  rootCommands(s),
		Metadata:                  man.Metadata(guides),
		Reader:                    s.In,
		Writer:                    s.Out,
		ErrWriter:                 s.Err,
		HideHelpCommand:           true,
		DisableSliceFlagSeparator: true, // a constraint or a mount may contain commas
		ExitErrHandler:            func(*cli.Context, error) {},
		OnUsageError:              usageError,
	}
	addUnsupported(app)
	quiet(s, app.Commands)
	return app
}

// rootCommands returns the commands of ctl. Each visible command needs a place in commandGroups.
func rootCommands(s *iostreams.Streams) []*cli.Command {
	return slices.Concat([]*cli.Command{
		swarm.Command(s), node.Command(s), service.Command(s), stack.Command(s), network.Command(s), secret.Command(s), secret.ConfigCommand(s), volume.Command(s),
		exec.Command(s), cp.Command(s), portforward.Command(s), stats.Command(s), top.Command(s), explain.Command(s), support.Command(s), metrics.Command(s), ui.Command(s),
		container.Command(s), image.Command(s), events.Command(s), audit.Command(s), user.Command(s), team.Command(s), role.Command(s), issuer.Command(s), login.Command(s), login.LogoutCommand(s),
		contexts.Command(s), infoCommand(s), versionCommand(s),
	}, hostCommands(s), []*cli.Command{
		machine.Command(s), labCommand(s),
		completion.Command(s), completion.CompleteCommand(s, completer(s)), man.Command(s, func() *cli.App { return newApp(s) }),
	})
}

// exitCodes documents the exit codes of package say.
const exitCodes = "The exit code is 0 when the command succeeded, 1 when it was refused, failed or did not finish within --timeout, 2 when the command line is invalid, 3 when no manager or daemon answered, " +
	"4 when it succeeded except for some nodes or users, 5 when a replacement of keys continues after its --deadline."

func helpFlag() cli.Flag {
	return &cli.BoolFlag{Name: "help", Aliases: []string{"h"}, Usage: "show help", DisableDefaultText: true}
}

// rootAction handles ctl without a command: it prints the version or the help.
func rootAction(s *iostreams.Streams) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.Bool("version") {
			return s.Println("ctl version %s", version.Version)
		}
		return man.ShowHelp(s, c)
	}
}

// quiet leaves the printing of errors to Main and adds a help flag to every command. It
// removes the "help" subcommand, which would hide an argument of that name. A group of
// commands shows its help.
func quiet(s *iostreams.Streams, commands []*cli.Command) {
	for _, c := range commands {
		for _, f := range c.Flags {
			if b, ok := f.(*cli.BoolFlag); ok && !b.Value {
				b.DisableDefaultText = true // "false" is not worth showing
			}
		}
		c.HideHelp, c.HideHelpCommand = true, true
		c.Flags = append(c.Flags, helpFlag())
		c.OnUsageError = usageError
		if c.Action == nil {
			c.Action = func(c *cli.Context) error { return man.ShowHelp(s, c) }
		} else if len(c.Flags) > manyFlags {
			c.Before = withCachedNames(c.Before)
		}
		quiet(s, c.Subcommands)
	}
}

func usageError(c *cli.Context, err error, _ bool) error {
	m := invalidValue().FindStringSubmatch(err.Error())
	if m == nil || c.Command == nil {
		return iostreams.UsageError("%v", err)
	}
	for _, f := range c.Command.Flags {
		if !slices.Contains(f.Names(), m[2]) {
			continue
		}
		want := "a number"
		if _, is := f.(*cli.DurationFlag); is {
			want = "a duration, such as 5s or 10m"
		}
		return iostreams.UsageError("--%s %s: want %s", m[2], m[1], want)
	}
	return iostreams.UsageError("%v", err)
}

// invalidValue matches the error of the parser for a value that is no number or duration.
var invalidValue = lazy.Regexp(`^invalid value (".*") for flag -(\S+): parse error$`)

// argsBelongToContainer reports whether all arguments after the first belong to the container, or to a command on a host.
func argsBelongToContainer(path string) bool {
	return slices.Contains([]string{"service create", "service run", "exec", "machine ssh", "lab sh"}, path)
}

// completionTimeout limits how long a shell waits for names while the user types.
const completionTimeout = "1s"

// completer returns the completer for ctl's command lines. It takes names from the output
// of ctl's own list commands.
func completer(s *iostreams.Streams) completion.Completer {
	return completion.Completer{
		App: func() *cli.App { return newApp(s) }, EndsFlags: argsBelongToContainer,
		Run: func(ctx context.Context, args ...string) string {
			var out bytes.Buffer
			quiet := *s
			quiet.Out, quiet.Err = &out, io.Discard
			if run(ctx, append([]string{"ctl"}, append(args, "--timeout", completionTimeout)...), &quiet) != nil {
				return ""
			}
			return out.String()
		},
	}
}

// printLines writes each text that is not empty as a line.
func printLines(w io.Writer, text ...string) error {
	for _, l := range text {
		if l == "" {
			continue
		}
		if _, err := fmt.Fprintln(w, l); err != nil {
			return err
		}
	}
	return nil
}
