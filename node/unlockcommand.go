package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/subprocess"
	"github.com/skep-project/skep/internal/textfile"
	"github.com/skep-project/skep/internal/wait"
)

// unlockTime limits one run of the unlock command and its child processes.
const unlockTime = 30 * time.Second

// unlockBackoff has the pauses between runs of the unlock command.
var unlockBackoff = wait.Backoff{First: 5 * time.Second, Max: 5 * time.Minute}

// retryUnlockCommand runs the unlock command until ctx ends, with growing pauses, and sends each
// key that it prints to told. The caller ends ctx after the right key.
func (n *Node) retryUnlockCommand(ctx context.Context, told chan<- sealed.Secret) {
	for rest := unlockBackoff.First; ; rest = unlockBackoff.Next(rest) {
		key, err := runUnlockCommand(ctx, n.cfg.UnlockCommand, n.cfg.UnlockEnv)
		if err == nil {
			select {
			case told <- key:
			case <-ctx.Done():
				return
			}
		} else if ctx.Err() == nil {
			n.cfg.Log.LogAttrs(ctx, slog.LevelError, `the unlock command failed, retrying; "ctl swarm unlock" also works`,
				slog.Any("err", err), slog.Duration("again_in", rest))
		}
		if !wait.Sleep(ctx, rest) {
			return
		}
	}
}

// runUnlockCommand runs a shell command and returns the unlock key that it prints, in any
// encoding that internal/textfile reads. The command gets no input and only the
// environment env. Errors never quote its standard output.
func runUnlockCommand(ctx context.Context, line string, env []string) (sealed.Secret, error) {
	out, err := subprocess.Run(ctx, subprocess.Program{
		Args: []string{"/bin/sh", "-c", line}, Env: env, Timeout: unlockTime, MaxOutput: sealed.MaxUnlockText,
	})
	defer clear(out.Stdout)
	if err != nil {
		return sealed.Secret{}, fmt.Errorf("unlock command: %w%s", err, errorLine(out.Stderr))
	}
	text, err := textfile.Decode(out.Stdout)
	if err != nil {
		return sealed.Secret{}, fmt.Errorf("unlock command: its output is not text: %w%s", err, errorLine(out.Stderr))
	}
	defer clear(text)
	key := sealed.NewSecret([]byte(textfile.TrimToken(string(text))))
	if _, err := sealed.ParseUnlockKeys(key); err != nil {
		return sealed.Secret{}, fmt.Errorf("unlock command: its output is not an unlock key: %w%s", err, errorLine(out.Stderr))
	}
	return key, nil
}

// errorLine formats the last line of the command's error output as a suffix for an error. It
// returns "" if the output may contain the key.
func errorLine(output []byte) string {
	if sealed.MayContainUnlockKey(output) {
		return ""
	}
	return subprocess.LastLine(output).Suffix()
}
