package conn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
)

// DefaultRunDir is the default directory of the daemon's socket.
const DefaultRunDir = "/run/skep"

// socket is the socket's file name in the run directory.
const socket = "ctl.sock"

// DefaultSocket is the default socket of the daemon.
const DefaultSocket = DefaultRunDir + "/" + socket

// LabSocketSuffix follows the name of a lab's host in the file name of its socket.
const LabSocketSuffix = ".lab.sock"

// defaultPort is the port of managers.
const defaultPort = "2377"

// A Host is the address of a daemon: either Path or Address is set.
type Host struct {
	// Path is the path of the daemon's unix socket.
	Path string
	// Address is the host:port of a manager on the network.
	Address string

	// Peer identifies the manager expected at Address. Zero accepts any manager.
	Peer rpc.Peer
}

// String returns the host in the form of --host.
func (h Host) String() string {
	if h.Address != "" {
		return "tcp://" + h.Address
	}
	return "unix://" + h.Path
}

// ParseHosts parses a comma-separated list of addresses: unix://PATH, an absolute path,
// or tcp://HOST[:PORT].
func ParseHosts(list string) ([]Host, error) {
	var out []Host
	for text := range strings.SplitSeq(list, ",") {
		text = strings.TrimSpace(text)
		scheme, rest, ok := strings.Cut(text, "://")
		switch {
		case text == "":
			continue
		case !ok && filepath.IsAbs(text):
			out = append(out, Host{Path: text})
		case ok && scheme == "unix" && filepath.IsAbs(rest):
			out = append(out, Host{Path: rest})
		case ok && scheme == "unix":
			return nil, iostreams.UsageError("host %q: want an absolute path, such as unix:///run/skep/ctl.sock", text)
		case ok && scheme == "tcp":
			address, err := parseAddress(rest)
			if err != nil {
				return nil, iostreams.UsageError("host %q: %v", text, err)
			}
			out = append(out, Host{Address: address})
		case ok && scheme == "ssh":
			return nil, iostreams.WithHint(iostreams.UsageError("host %q: ssh is not supported", text), "run ctl on that host through ssh, or connect to a manager at tcp://HOST")
		default:
			return nil, iostreams.UsageError("host %q: want unix://PATH or tcp://HOST[:PORT]", text)
		}
	}
	if len(out) == 0 {
		return nil, iostreams.UsageError("host %q: contains no address", list)
	}
	return out, nil
}

// parseAddress parses HOST[:PORT] and adds the default port.
func parseAddress(text string) (string, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port = strings.Trim(text, "[]"), defaultPort
		if strings.Contains(host, ":") && !strings.HasPrefix(text, "[") && net.ParseIP(host) == nil {
			return "", errors.New("want tcp://HOST[:PORT]")
		}
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if host == "" || strings.ContainsAny(host, "/@?#[] ") || err != nil || n == 0 {
		return "", errors.New("want tcp://HOST[:PORT]")
	}
	return net.JoinHostPort(host, port), nil
}

// RootFlags returns ctl's global flags for the connection.
func RootFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "host", Aliases: []string{"H"}, Usage: "connect to `ADDRESS`: unix://PATH or tcp://HOST[:PORT], or several separated by commas (or set CTL_HOST)"},
		&cli.StringFlag{Name: "context", Usage: "use the context `NAME`, which selects a swarm and a user (or set CTL_CONTEXT)"},
		&cli.StringFlag{Name: "run-dir", Usage: "look for the daemon's socket in `DIR` (default: /run/skep)"},
	}
}

// TimeoutFlag returns the flag --timeout with the given default.
func TimeoutFlag(d time.Duration) cli.Flag {
	return &cli.DurationFlag{Name: "timeout", Value: d, Usage: "give up waiting after `TIME`"}
}

// StaleFlag returns the flag --stale, which allows outdated answers.
func StaleFlag() cli.Flag {
	return &cli.BoolFlag{Name: "stale", Usage: "show the last state that this manager received, without contacting the other managers"}
}

// Default timeouts of commands.
const (
	// AnswerTimeout is for commands that only need an answer.
	AnswerTimeout = 30 * time.Second
	// MembershipTimeout is for a node that joins or changes its role.
	MembershipTimeout = 2 * time.Minute
	// TaskTimeout is for tasks that pull images and start.
	TaskTimeout = 10 * time.Minute
)

// An Action is the function of a command that uses a connection.
type Action func(ctx context.Context, c *cli.Context, api *Conn) error

// With returns a CLI action that runs act with a connection, the time limit of --timeout
// and the option --stale. A timeout error names what the command waited for.
func With(s *iostreams.Streams, act Action) cli.ActionFunc {
	return func(c *cli.Context) error {
		api, limit, err := open(s, c)
		if err != nil {
			return err
		}
		ctx, stop := context.WithTimeout(c.Context, limit)
		defer stop()
		defer api.Close()
		if c.Bool("stale") {
			ctx = rpc.Stale(ctx)
		}
		return api.explainTimeout(ctx, limit, act(ctx, c, api))
	}
}

// open returns the connection that the flags select, and the time limit of --timeout.
func open(s *iostreams.Streams, c *cli.Context) (*Conn, time.Duration, error) {
	limit := c.Duration("timeout")
	if limit <= 0 {
		return nil, 0, iostreams.UsageError("--timeout %v: must be greater than 0", limit)
	}
	api, err := find(c, s)
	if err != nil {
		return nil, 0, err
	}
	return api, limit, nil
}

// explainTimeout adds what the command waited for to an error that comes from a timeout or an
// interrupt.
func (c *Conn) explainTimeout(ctx context.Context, limit time.Duration, err error) error {
	late := timedOut(ctx)
	switch {
	case err == nil:
		return nil
	case late && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)):
		return iostreams.WithHint(fmt.Errorf("gave up after %v waiting for %s", limit, c.waiting),
			cmp.Or(c.hint, "use a longer --timeout"))
	case errors.Is(err, context.Canceled) && ctx.Err() != nil && !late:
		return iostreams.WithHint(fmt.Errorf("interrupted while waiting for %s", c.waiting), c.hint)
	case late && (classify(err) == unavailable || classify(err) == unknown):
		return c.checkConnection(ctx, fmt.Errorf("gave up after %v waiting for %s: %w", limit, c.waiting, err))
	}
	return c.checkConnection(ctx, err)
}

// deadlineMargin is how much earlier than ctl a daemon may end a call. The daemon gets the
// remaining time rounded, and uses its own timer.
const deadlineMargin = 100 * time.Millisecond

// timedOut reports whether the command's time limit has passed, or may have passed for the
// daemon.
func timedOut(ctx context.Context) bool {
	if ctx.Err() != nil {
		return errors.Is(ctx.Err(), context.DeadlineExceeded)
	}
	end, limited := ctx.Deadline()
	return limited && time.Until(end) <= deadlineMargin
}

// checkConnection replaces err with a connection error if the daemon stopped during a call.
func (c *Conn) checkConnection(ctx context.Context, err error) error {
	if err == nil || !errdefs.IsUnavailable(err) || rpc.RefusalOf(err) != nil || c.cc == nil {
		return err
	}
	h, kerr := c.reach(context.WithoutCancel(ctx), c.current)
	if kerr != nil {
		return c.allFailedError([]error{kerr})
	}
	h.close()
	return err
}

// socketError returns the error for a socket that does not answer.
func socketError(path string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return &unreachableError{path: path, why: "the socket does not exist", err: err}
	case errors.Is(err, errRefused):
		return &unreachableError{path: path, why: "connection refused", err: err}
	case errors.Is(err, fs.ErrPermission):
		return &unreachableError{path: path, why: "permission denied", err: err}
	}
	return &unreachableError{path: path, why: err.Error(), err: err}
}

type unreachableError struct {
	path, why string
	err       error
}

func (e *unreachableError) Error() string { return "no daemon answers at " + e.path + ": " + e.why }
func (e *unreachableError) Unwrap() error { return e.err }

// hintFor returns the hint for an error of connecting.
func hintFor(errs []error) string {
	for _, err := range errs {
		if errors.Is(err, errNoDaemon) {
			return ClientOnlyHint
		}
		if errors.Is(err, fs.ErrPermission) {
			return "only the owner of the socket can use it: run ctl as root"
		}
		if u, ok := errors.AsType[*unreachableError](err); ok && strings.HasSuffix(u.path, LabSocketSuffix) {
			return `"ctl lab ls" shows whether this host of the lab is on; "ctl lab use HOST" selects another one, and "ctl context use default" the daemon of this machine`
		}
	}
	return `start it with "ctl daemon" (or "systemctl start skep"), or select another one with --host or CTL_HOST; "ctl context ls" lists the contexts of remote managers`
}
