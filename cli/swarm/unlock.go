package swarm

import (
	"bytes"
	"context"
	"errors"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/textfile"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func unlock(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "unlock",
		Usage: "unlock a locked manager",
		Description: "The command reads the unlock key from a prompt without echo or, without a terminal, from the first line of standard input. " +
			"The key cannot be an argument, because other users of the machine can read arguments.",
		Flags: []cli.Flag{conn.TimeoutFlag(conn.MembershipTimeout)},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			if c.Args().Present() {
				return iostreams.WithHint(iostreams.UsageError("swarm unlock: the key cannot be an argument, because other users of this machine can read arguments and the shell saves them"),
					"enter it at the prompt or on standard input, and rotate it with: ctl swarm unlock-key --rotate")
			}
			if err := checkLocked(ctx, api); err != nil {
				return err
			}
			key, err := readUnlockKey(ctx, s)
			if err != nil {
				return err
			}
			api.Waiting("the manager to start")
			_, err = conn.CallLocal(ctx, api, localv1.LocalClient.Unlock, &localv1.UnlockRequest{UnlockKey: string(key.Reveal())})
			return err
		}),
	}
}

// checkLocked returns an error before the user types a key if the daemon does not need one.
func checkLocked(ctx context.Context, api *conn.Conn) error {
	info, err := conn.CallLocal(ctx, api, localv1.LocalClient.Info, &localv1.InfoRequest{})
	switch {
	case err != nil:
		return err
	case info.GetState() == localv1.State_STATE_LOCKED:
		return nil
	case info.GetState() == localv1.State_STATE_INACTIVE:
		return errors.New("this node is not part of a swarm")
	}
	return errors.New("this node is not locked")
}

// readUnlockKey prompts at the terminal, or else reads a line of standard input. It
// returns an error for text that is not an unlock key.
func readUnlockKey(ctx context.Context, s *iostreams.Streams) (sealed.Secret, error) {
	text, err := askUnlockKey(ctx, s)
	if err != nil {
		return text, err
	}
	text = sealed.NewSecret([]byte(textfile.TrimToken(string(text.Reveal()))))
	if _, err := sealed.ParseUnlockKeys(text); err != nil {
		return text, iostreams.WithHint(iostreams.UsageError("%v", err), `"ctl swarm unlock-key" on an unlocked manager shows it`)
	}
	return text, nil
}

func askUnlockKey(ctx context.Context, s *iostreams.Streams) (sealed.Secret, error) {
	if f, piped := s.In.(*os.File); s.Ask != nil && (!piped || isTerminal(f)) {
		key, err := s.Ask(ctx, "Unlock key: ")
		if err == nil || ctx.Err() != nil {
			return key, err
		}
	}
	line, err := textfile.ReadLine(s.In, maxKeyFile)
	defer clear(line)
	if err != nil {
		return sealed.Secret{}, iostreams.UsageError("swarm unlock: standard input: %v", err)
	}
	if len(bytes.TrimSpace(line)) == 0 {
		return sealed.Secret{}, iostreams.WithHint(iostreams.UsageError("swarm unlock: no key on standard input, and no terminal for a prompt"), "ctl swarm unlock < FILE")
	}
	return sealed.NewSecret(line), nil
}

func unlockKey(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "unlock-key",
		Usage: "show or rotate the unlock key of the managers",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "check", Usage: "check that all managers have received the key, without printing it; the exit code is 4 if some still use a previous key, or if their --unlock-save-command has not saved the key"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the key"},
			&cli.BoolFlag{Name: "rotate", Usage: "create a new key; running managers use it at once"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: func(c *cli.Context) error {
			if c.Bool("check") && (c.Bool("rotate") || c.Bool("quiet")) {
				return iostreams.UsageError("swarm unlock-key: --check cannot be used with --rotate or --quiet")
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			key, behind, err := keys.GetUnlockKey(ctx, api, c.Bool("rotate"))
			if err != nil {
				return err
			}
			if c.Bool("check") {
				if len(behind) > 0 {
					return &iostreams.Error{Code: iostreams.ExitPartial, Err: errors.New(keys.FormerKeyText(behind))}
				}
				return keys.CheckSaved(ctx, api)
			}
			if err := printUnlockKey(s, c, key, behind); err != nil || !c.Bool("rotate") {
				return err
			}
			return keys.AwaitSaved(ctx, api)
		}),
	}
}

// printUnlockKey prints the output of "ctl swarm unlock-key".
func printUnlockKey(s *iostreams.Streams, c *cli.Context, key string, behind []string) error {
	if c.Bool("quiet") {
		return s.Println("%s", key)
	}
	if c.Bool("rotate") {
		if err := s.Println("Successfully rotated manager unlock key.\n"); err != nil {
			return err
		}
	}
	if err := keys.PrintUnlockKey(s, key); err != nil {
		return err
	}
	switch {
	case c.Bool("rotate"):
		s.Warn("keep the previous key until \"ctl swarm unlock-key\" lists no manager that still opens with it")
	case len(behind) > 0:
		s.Warn(keys.FormerKeyText(behind))
	}
	return nil
}
