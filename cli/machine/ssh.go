package machine

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/mattn/go-shellwords"
	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
)

// A connector opens shells. It is not safe for concurrent use, because ssh may ask for a password, a touch or a new host key.
type connector interface {
	// resolve returns the user, host and port that the operator's configuration gives an address.
	resolve(ctx context.Context, a address) (address, error)
	// connect returns a shell on a host. The zero address is this host.
	connect(ctx context.Context, a address) (shell, error)
}

// A shell runs scripts as root on one host. run is safe for concurrent use.
type shell interface {
	// run returns the standard output of a script. input may be nil. When ctx ends, the script may continue on the host.
	run(ctx context.Context, script string, input io.Reader) (string, error)
	close()
}

// errConnection means that ssh has failed, and not the script.
var errConnection = errors.New("the connection is lost")

// errNoShell means that a login has failed. ssh has printed the reason.
var errNoShell = errors.New("ssh has opened no shell")

const (
	// marker precedes the output of a script. The files that a login shell reads can print text before it.
	marker     = "--- skep ---"
	markerLine = "\n" + marker + "\n"
	// maxOutput limits what is kept of each output of a script, in bytes. The rest is dropped.
	maxOutput = 1 << 20
	// endWait is the time that ssh gets to end, and to close its outputs.
	endWait = 2 * time.Second
)

// sshArgs splits the value of --ssh.
func sshArgs(command string) ([]string, error) {
	parser := shellwords.NewParser()
	argv, err := parseWords(parser, command)
	if err != nil || len(argv) == 0 || parser.Position >= 0 {
		return nil, iostreams.UsageError(`--ssh %q: want one command with its options, such as "ssh -i KEY"`, command)
	}
	return argv, nil
}

// sshProgram is the connector that runs the operator's ssh.
type sshProgram struct {
	s        *iostreams.Streams
	argv     []string
	askSudo  bool
	separate bool          // each script logs in by itself
	password sealed.Secret // of sudo; zero until a host needs it
}

func (p *sshProgram) resolve(ctx context.Context, a address) (address, error) {
	out, err := capture(ctx, slices.Concat(p.argv, []string{"-T", "-G"}, a.args()), sealed.Secret{}, nil)
	if err != nil {
		return a, fmt.Errorf("read the configuration of ssh: %w", err)
	}
	config := fields(out, " ")
	resolved, err := parseAddress(config["user"] + "@[" + config["hostname"] + "]:" + config["port"])
	if err != nil {
		return a, nil // only this operator's configuration knows such a host, under the name that was typed
	}
	return resolved, nil
}

// sessionOptions keep the operator's settings for interactive logins from the scripts.
var sessionOptions = []string{"-T", "-o", "RemoteCommand=none", "-o", "ClearAllForwardings=yes", "-o", "ServerAliveInterval=10"}

func (p *sshProgram) connect(ctx context.Context, a address) (shell, error) {
	if a == (address{}) {
		return &connection{argv: []string{"sh", "-c"}, end: func() {}}, nil
	}
	if _, err := exec.LookPath(p.argv[0]); err != nil {
		return nil, iostreams.WithHint(err, "install the client of OpenSSH")
	}
	open := p.openShared
	if p.separate {
		open = p.openSeparate
	}
	c, uid, err := open(ctx, a)
	if err != nil {
		return nil, err
	}
	if uid != "0" {
		if err := p.useSudo(ctx, c); err != nil {
			c.close()
			return nil, err
		}
	}
	return c, nil
}

// openShared returns a connection whose scripts share one login, and the id of the user on the host.
func (p *sshProgram) openShared(ctx context.Context, a address) (*connection, string, error) {
	dir, err := socketDir()
	if err != nil {
		return nil, "", err
	}
	shared := slices.Concat(p.argv, sessionOptions, []string{"-S", filepath.Join(dir, "s")})
	uid, end, err := p.startMaster(ctx, slices.Concat(shared, []string{"-o", "ControlMaster=yes", "-o", "ControlPersist=no"}, a.args()))
	c := &connection{
		argv: slices.Concat(shared, []string{"-o", "ControlMaster=no", "-o", "BatchMode=yes"}, a.args()),
		end:  func() { end(); _ = os.RemoveAll(dir) }, // it has only the socket
	}
	if err != nil {
		c.close()
		return nil, "", p.withLoginHint(err, a)
	}
	return c, uid, nil
}

// openSeparate is openShared for an ssh that cannot share a login. Only the first login can use the terminal, to confirm a new host key.
func (p *sshProgram) openSeparate(ctx context.Context, a address) (*connection, string, error) {
	argv := slices.Concat(p.argv, sessionOptions, []string{"-o", "ControlPath=none"})
	first := exec.CommandContext(ctx, argv[0], slices.Concat(argv[1:], a.args(), []string{"true"})...)
	first.Stdin, first.Stdout = strings.NewReader(""), io.Discard // pipes in place of NUL: https://github.com/PowerShell/Win32-OpenSSH/issues/1470
	first.Stderr, first.WaitDelay = iostreams.Raw(p.s.Err), endWait
	if err := first.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return nil, "", p.withLoginHint(errNoShell, a)
	}
	c := &connection{argv: slices.Concat(argv, []string{"-o", "BatchMode=yes"}, a.args()), end: func() {}}
	uid, err := c.run(ctx, "id -u", nil)
	if err != nil {
		return nil, "", iostreams.WithHint(fmt.Errorf("log in without a prompt: %w", err), `on Windows, ssh logs in for each step: use a key, and load it with "ssh-add"`)
	}
	return c, strings.TrimSpace(uid), nil
}

func (p *sshProgram) withLoginHint(err error, a address) error {
	return iostreams.WithHint(err, fmt.Sprintf("%q has to work first", quote(slices.Concat(p.argv, a.args())...)))
}

// socketDir creates a private directory. The path of a socket has at most 104 bytes, of which ssh uses 17 itself.
func socketDir() (string, error) {
	parent := os.TempDir()
	if len(parent) > 60 || strings.ContainsAny(parent, "%$") { // ssh would expand these
		parent = "/tmp"
	}
	return os.MkdirTemp(parent, "ctl")
}

// startMaster starts the ssh whose connection all scripts share, and returns the id of the user on the host. The process can use
// the terminal. It ignores an interrupt, because undoing needs it, and ends with this program, because its input ends then.
func (p *sshProgram) startMaster(ctx context.Context, argv []string) (uid string, end func(), err error) {
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	cmd := exec.CommandContext(life, "sh", slices.Concat([]string{"-c", `trap '' INT; exec "$@"`, "sh"}, argv,
		[]string{quote("sh", "-c", "echo; echo "+marker+"$(id -u); cat")})...)
	cmd.Stderr, cmd.WaitDelay = iostreams.Raw(p.s.Err), endWait
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	cmd.Cancel = func() error { return errors.Join(in.Close(), terminate(cmd.Process)) }
	if err = errors.Join(inErr, outErr); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return "", stop, err
	}
	defer context.AfterFunc(ctx, func() { stop(); _ = out.Close() })() // a jump host's ssh can keep the pipe open
	for lines := bufio.NewScanner(io.LimitReader(out, maxOutput)); lines.Scan(); {
		if uid, found := strings.CutPrefix(lines.Text(), marker); found {
			return uid, func() { stop(); _ = cmd.Wait() }, nil // the error says that it was ended
		}
	}
	stop()
	_ = cmd.Wait() // ssh has printed the reason
	return "", stop, errNoShell
}

// useSudo lets c run its scripts with sudo. It sends a password only to a sudo that reads it: otherwise the script would get it.
func (p *sshProgram) useSudo(ctx context.Context, c *connection) (err error) {
	c.sudo = []string{"sudo", "-k", "-n"}
	if _, err = c.run(ctx, "true", nil); err == nil {
		return nil
	}
	switch {
	case strings.Contains(err.Error(), "must have a tty"):
		return iostreams.WithHint(fmt.Errorf("become root: %w", err), `connect as root, or add "Defaults:USER !requiretty" to the sudoers of the host`)
	case !p.askSudo:
		return iostreams.WithHint(fmt.Errorf("become root: %w", err), "connect as root; if sudo wants a password, use --ask-sudo")
	}
	if p.password.IsZero() {
		if p.password, err = p.s.Ask(ctx, "Password for sudo: "); err != nil {
			return err
		}
	}
	c.sudo, c.password = []string{"sudo", "-k", "-S", "-p", ""}, sealed.NewSecret(slices.Concat(p.password.Reveal(), []byte("\n")))
	if _, err := c.run(ctx, "true", nil); err != nil {
		return fmt.Errorf("become root: %w", err)
	}
	return nil
}

// A connection is the shell that runs a program for each script.
type connection struct {
	argv     []string // the command line of a shell follows it
	sudo     []string
	password sealed.Secret // the first line of each input, if not zero
	end      func()
}

// preamble begins each script. sudo and ssh can set a PATH without these directories.
const preamble = `export PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin"; echo; echo ` + marker + "; "

// forLoginShell encodes for printf what a login shell may change or refuse between single quotes: csh line breaks and !, and fish
// backslashes. So the line needs no other quoting.
var forLoginShell = strings.NewReplacer("\n", `\n`, "!", `\0041`, `\`, `\0134`, "'", `\0047`)

func (c *connection) run(ctx context.Context, script string, input io.Reader) (string, error) {
	line := quote(slices.Concat(c.sudo, []string{"sh", "-c", `eval "$(printf %b "$1")"`, "sh", forLoginShell.Replace(preamble + script)})...)
	out, err := capture(ctx, slices.Concat(c.argv, []string{line}), c.password, input)
	_, out, _ = strings.Cut(out, markerLine)
	return out, err
}

func (c *connection) close() { c.end() }

// capture runs a program without the terminal, so that an interrupt there does not end it. input may be nil. After a password, the
// input waits for the marker, because the sudo-rs of Debian 13 drops what follows the password in its buffer.
func capture(ctx context.Context, argv []string, password sealed.Secret, input io.Reader) (string, error) {
	var errs limitedBuffer
	out := &markedBuffer{marked: make(chan struct{})}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = out, &errs, endWait
	cmd.SysProcAttr = withoutInterrupts()
	stdin, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return "", cmp.Or(ctx.Err(), err)
	}
	ended := make(chan struct{})
	var sender errgroup.Group
	sender.Go(func() error {
		defer stdin.Close()
		if _, err := stdin.Write(password.Reveal()); err != nil || input == nil {
			return err
		}
		if !password.IsZero() {
			select {
			case <-out.marked:
			case <-ended:
			}
		}
		_, err := io.Copy(stdin, input)
		return err
	})
	err = cmd.Wait()
	close(ended)
	if sendErr := sender.Wait(); !isBrokenPipe(sendErr) && !errors.Is(sendErr, os.ErrClosed) { // a script need not read its input
		err = cmp.Or(err, sendErr)
	}
	switch exit, exited := errors.AsType[*exec.ExitError](err); {
	case err == nil || errors.Is(err, exec.ErrWaitDelay):
		return string(out.text), nil
	case ctx.Err() != nil:
		return "", ctx.Err()
	case exited:
		return "", scriptError(exit.ExitCode(), string(errs))
	}
	return "", err
}

// sshFailed is the exit code of ssh for its own errors.
const sshFailed = 255

// scriptError returns the error that a script has printed: that of ctl with its hint, or else the last lines.
func scriptError(code int, stderr string) error {
	const maxLines, maxBytes = 3, 500
	var lines []string
	hint := ""
	for line := range strings.Lines(stderr) {
		line = strings.TrimSpace(line)
		if text, is := phrase.HintLine.Cut(line); is {
			hint = "on the host: " + rpc.OneLine(text, maxBytes)
		} else if text, is := phrase.ErrorLine.Cut(line); is {
			lines = []string{text} // the lines before it are progress
		} else if line != "" {
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		lines = []string{fmt.Sprintf("exit code %d", code)}
	}
	err := errors.New(rpc.OneLine(strings.Join(lines[max(0, len(lines)-maxLines):], "; "), maxBytes))
	if code == sshFailed {
		return fmt.Errorf("%w: %w", errConnection, err)
	}
	if hint != "" {
		return iostreams.WithHint(err, hint)
	}
	return err
}

// A limitedBuffer keeps the first maxOutput bytes.
type limitedBuffer []byte

func (b *limitedBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), maxOutput-len(*b))]...)
	return len(p), nil
}

// A markedBuffer is a limitedBuffer that closes marked when it has the marker.
type markedBuffer struct {
	text   limitedBuffer
	marked chan struct{}
	seen   bool
}

func (b *markedBuffer) Write(p []byte) (int, error) {
	n, err := b.text.Write(p)
	if !b.seen && bytes.Contains(b.text, []byte(markerLine)) {
		b.seen = true
		close(b.marked)
	}
	return n, err
}

// fields returns the values of lines such as KEY=VALUE by their keys.
func fields(text, separator string) map[string]string {
	values := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), separator)
		values[key] = value
	}
	return values
}
