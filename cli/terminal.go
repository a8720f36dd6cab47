package cli

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/term"

	"github.com/skep-project/skep/internal/sealed"
)

// ask reads a line from the terminal without echo. It opens the terminal itself, because
// standard input may be redirected.
func ask(ctx context.Context, prompt string) (sealed.Secret, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) && !term.IsTerminal(int(os.Stderr.Fd())) {
		return sealed.Secret{}, errNoTerminal // a script with redirected streams, even if started at a terminal
	}
	tty, err := os.OpenFile(terminalInput, os.O_RDWR, 0)
	if err != nil {
		return sealed.Secret{}, errNoTerminal
	}
	defer tty.Close()
	screen, err := os.OpenFile(terminalOutput, os.O_RDWR, 0)
	if err != nil {
		return sealed.Secret{}, errNoTerminal
	}
	defer screen.Close()
	fd := int(tty.Fd())
	was, err := term.GetState(fd)
	if err != nil {
		return sealed.Secret{}, errNoTerminal
	}
	if _, err := fmt.Fprint(screen, prompt); err != nil {
		return sealed.Secret{}, err
	}
	type line struct {
		text []byte
		err  error
	}
	read := make(chan line, 1) // an interrupt ends the process, so the reader need not stop
	go func() {
		text, err := term.ReadPassword(fd)
		read <- line{text, err}
	}()
	select {
	case <-ctx.Done():
		_ = term.Restore(fd, was) // the process ends
		return sealed.Secret{}, ctx.Err()
	case l := <-read:
		_, _ = fmt.Fprintln(screen) // the user's newline was not echoed
		secret := sealed.NewSecret(l.text)
		clear(l.text)
		return secret, l.err
	}
}

// errNoTerminal is returned if the process has no terminal to prompt at.
var errNoTerminal = errors.New("no terminal for a prompt")
