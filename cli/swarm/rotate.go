package swarm

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func rotate(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "rotate",
		Usage:     "rotate the default join tokens, the unlock key and the root CA, from a timer or a pipeline",
		ArgsUsage: "[tokens] [unlock-key] [root]",
		Description: "Without arguments, the command rotates the tokens and the root. It refuses before the first change if the swarm cannot rotate one of the keys. " +
			"It works in the order above, stops at the first failure, renews the certificate of its context unless that was just imported, " +
			"and prints the result as one line of JSON. It follows a root rotation that is in progress without changing it, so it can be killed and repeated. " +
			"The exit code is 0 when all is done, 1 when something was refused, 3 when no manager answered, " +
			"4 when a part needs an operator, such as a manager without the current unlock key, and 5 when the root rotation still waits for a node at its deadline.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "unlock-key-file", Usage: "keep the unlock key in `FILE`"},
			&cli.StringFlag{Name: "unlock-key-command", Usage: "keep the unlock key with the shell command `LINE`, which must store all of its standard input"},
			&cli.DurationFlag{Name: "deadline", Value: 24 * time.Hour, Usage: "give the nodes `TIME` to renew their certificates", DefaultText: "24h"},
			&cli.StringFlag{Name: "on-straggler", Value: "wait", Usage: "wait or quarantine: with quarantine, users must renew too, and each node or user that has not renewed at the deadline is locked out"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: func(c *cli.Context) error {
			job, err := parseJob(c, s)
			if err != nil {
				return err
			}
			return conn.Streaming(s, func(ctx context.Context, _ *cli.Context, api *conn.Conn, limit time.Duration) error {
				job.API, job.Limit = api, limit
				return job.Run(ctx)
			})(c)
		},
	}
}

func parseJob(c *cli.Context, s *iostreams.Streams) (*keys.Job, error) {
	what := c.Args().Slice()
	if len(what) == 0 {
		what = []string{"tokens", "root"}
	}
	for _, name := range what {
		if !slices.Contains([]string{"tokens", "unlock-key", "root"}, name) {
			return nil, iostreams.UsageError("swarm rotate %q: want tokens, unlock-key or root", name)
		}
	}
	policy, err := keys.ParseStragglerPolicy(c.String("on-straggler"))
	if err != nil {
		return nil, err
	}
	if c.Duration("deadline") <= 0 {
		return nil, iostreams.UsageError("--deadline %v: must be greater than 0", c.Duration("deadline"))
	}
	job := &keys.Job{Tokens: slices.Contains(what, "tokens")}
	if slices.Contains(what, "root") {
		job.Root = &controlv1.RotateRootRequest{RequestId: conn.RequestID(), Deadline: int64(c.Duration("deadline")), OnStraggler: policy}
	}
	job.UnlockKeys, err = unlockKeyStore(c, s, slices.Contains(what, "unlock-key"))
	return job, err
}

func unlockKeyStore(c *cli.Context, s *iostreams.Streams, wanted bool) (keys.UnlockKeyStore, error) {
	switch file, line := c.String("unlock-key-file"), c.String("unlock-key-command"); {
	case !wanted && file+line != "":
		return nil, iostreams.WithHint(iostreams.UsageError("swarm rotate: a place for the unlock key needs the argument unlock-key"), "name all that it rotates, such as: tokens unlock-key root")
	case !wanted:
		return nil, nil
	case (file == "") == (line == "") || file == "-":
		return nil, iostreams.UsageError("swarm rotate: unlock-key needs one place for the key: --unlock-key-file FILE or --unlock-key-command LINE")
	case file != "":
		return keys.UnlockKeyFile(file), nil
	case runtime.GOOS == "windows":
		return nil, iostreams.UsageError("--unlock-key-command needs /bin/sh: use --unlock-key-file on Windows")
	default:
		return keys.UnlockKeyCommand{Line: line, Env: s.Environ()}, nil
	}
}
