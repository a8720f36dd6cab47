package node

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/subprocess"
)

// maxSaveOutput limits the standard output of the save command, which nobody reads, in bytes. A command that prints more fails.
const maxSaveOutput = 1 << 20

// An unlockKeyPlace is where the operator's commands keep the unlock key of this node, for example a file that a TPM has sealed.
type unlockKeyPlace struct {
	// saveCommand is empty if the operator stores the key.
	saveCommand, readCommand string
	env                      []string
	// timeout limits one run of the save command. Then the command and its child processes are killed.
	timeout time.Duration
	// log receives the error output of the commands.
	log *slog.Logger
}

// savedKeys is what the unlock command has printed.
type savedKeys struct {
	// known is false if the command has not run, or was interrupted.
	known bool
	keys  []sealed.Secret
	// fault explains why a key is missing. Every viewer can read it, so it does not contain the output of a command.
	fault string
}

// are reports whether the place has these keys and no others.
func (s savedKeys) are(keys []sealed.Secret) bool {
	return slices.EqualFunc(s.keys, keys, sealed.Secret.Equal)
}

// read runs the unlock command.
func (p *unlockKeyPlace) read(ctx context.Context) savedKeys {
	text, err := runUnlockCommand(ctx, p.readCommand, p.env)
	if ctx.Err() != nil {
		return savedKeys{}
	}
	if err != nil {
		p.log.LogAttrs(ctx, slog.LevelWarn, "reading the saved unlock key failed", slog.Any("err", err))
		return savedKeys{known: true, fault: "the save command has succeeded, but the unlock command fails"}
	}
	keys, _ := sealed.ParseUnlockKeys(text) // runUnlockCommand has checked the text
	return savedKeys{known: true, keys: keys, fault: "the save command has succeeded, but the unlock command prints another key"}
}

// save passes the keys to the save command in one line, and reads the place back. Only that shows whether a restart would find
// the keys, and what a failed command has left.
func (p *unlockKeyPlace) save(ctx context.Context, keys []sealed.Secret) savedKeys {
	var words []string
	for _, key := range keys {
		words = append(words, string(sealed.FormatUnlockKey(key).Reveal()))
	}
	// The watchdog ends the command of a killed daemon, which could otherwise overwrite a later key.
	out, err := subprocess.Run(ctx, subprocess.Program{
		Args: []string{"/bin/sh", "-c", p.saveCommand}, Env: p.env, Stdin: strings.Join(words, " ") + "\n", Timeout: p.timeout, Watchdog: true, MaxOutput: maxSaveOutput,
	})
	clear(out.Stdout)
	saved := p.read(ctx)
	if err != nil {
		saved.fault = "the save command has failed: " + err.Error()
	}
	switch {
	case !saved.known:
	case saved.are(keys):
		p.log.LogAttrs(ctx, slog.LevelInfo, "unlock key saved", slog.Int("keys", len(keys)))
	default:
		p.log.LogAttrs(ctx, slog.LevelError, "saving the unlock key failed, retrying", slog.String("err", saved.fault+errorLine(out.Stderr)))
	}
	return saved
}
