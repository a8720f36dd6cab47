// Package exec implements "ctl exec", which runs a program in the container of a task on any node.
//
// It owns the flags, the terminal and the exit statuses. The agent of the node starts the program
// and ends it when ctl is gone.
package exec

import (
	"context"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/textfile"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// exitFailed is the exit code for an error of ctl itself, as in Docker. Every other code can be that
// of the program.
const exitFailed = 125

// Command returns "ctl exec".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "exec",
		Usage:     "run a program in a running task",
		ArgsUsage: "TASK COMMAND [ARG...]",
		Description: "TASK is SERVICE.SLOT, such as web.1, the id of a task, or a service with one running task. The task can run on any node. " +
			"The program ends when ctl ends. The exit code is that of the program, 126 if it cannot be executed, 127 if it does not exist, and 125 if ctl fails.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "interactive", Aliases: []string{"i"}, Usage: "send the standard input to the program"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "run the program on a terminal"},
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "run the program in the background"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run the program as `USER`: a name or uid, optionally with :GROUP"},
			&cli.StringFlag{Name: "workdir", Aliases: []string{"w"}, Usage: "run the program in `DIR`, an absolute path in the container"},
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, KeepSpace: true, Usage: "set the environment variable `KEY=VALUE`"},
			&cli.StringSliceFlag{Name: "env-file", Usage: "read environment variables from `FILE`, one KEY=VALUE per line"},
			&cli.BoolFlag{Name: "privileged", Hidden: true},
			&cli.StringFlag{Name: "detach-keys", Hidden: true},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: func(c *cli.Context) error { return Failed(run(s)(c)) },
	}
}

// Failed returns err with the exit code for an error of ctl, unless err is the end of the program.
func Failed(err error) error {
	if code := iostreams.Code(err); err == nil || code == exitCannotExecute || code == exitNotFound || isStatus(err) {
		return err
	}
	return &iostreams.Error{Code: exitFailed, Err: err}
}

func run(s *iostreams.Streams) cli.ActionFunc {
	return conn.Streaming(s, func(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
		start, err := request(c, s)
		if err != nil {
			return err
		}
		return withShellHint((&session{s: s, start: start, window: wait.Window{Size: inputWindow}}).run(ctx, api, limit), start)
	})
}

// request returns the description of the program from the command line.
func request(c *cli.Context, s *iostreams.Streams) (*controlv1.ExecStart, error) {
	for name, hint := range map[string]string{
		"privileged":  "remove --privileged; the program has the capabilities of the service, see --cap-add of ctl service update",
		"detach-keys": "remove --detach-keys; the program ends with ctl",
	} {
		if c.IsSet(name) {
			return nil, iostreams.WithHint(iostreams.UsageError("exec: --%s is not supported", name), hint)
		}
	}
	args := c.Args().Slice()
	if len(args) < 2 {
		return nil, iostreams.WithHint(iostreams.UsageError("exec: want a task and a command"), "for example: ctl exec -it web.1 sh")
	}
	env, err := spec.Env(c, spec.Host{LookupEnv: s.LookupEnv, ReadFile: textfile.Read, Warn: s.Warn})
	if err != nil {
		return nil, err
	}
	start := &controlv1.ExecStart{
		Ref: args[0], Command: args[1:], Env: env, User: c.String("user"), Dir: c.String("workdir"),
		Stdin: c.Bool("interactive"), Terminal: c.Bool("tty"), Detach: c.Bool("detach"),
	}
	switch {
	case !utf8.ValidString(strings.Join(args, "") + start.GetUser() + start.GetDir()):
		return nil, iostreams.UsageError("exec: an argument is not UTF-8")
	case start.GetDetach() && start.GetStdin():
		return nil, iostreams.UsageError("exec: --detach and --interactive cannot be used together")
	case start.GetStdin() && start.GetTerminal() && s.Console == nil:
		return nil, iostreams.WithHint(iostreams.UsageError("exec: the standard input is not a terminal"), "use -i without -t")
	}
	return start, nil
}
