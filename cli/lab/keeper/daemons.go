package keeper

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/lab/hosts"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// readyTimeout limits each wait for a daemon or for the swarm. Then the command fails.
	readyTimeout = 2 * time.Minute
	// stateTimeout limits the wait for a daemon in a list, which then shows that it does not respond.
	stateTimeout = 5 * time.Second
	pollInterval = 100 * time.Millisecond
	// logTail is the number of bytes from a daemon's log in an error.
	logTail = 1 << 10
)

// switchOn boots a host unless it is on, and starts its daemon. This machine reaches its metrics, for a browser or Prometheus.
func (k *Keeper) switchOn(ctx context.Context, h *hosts.Host) error {
	if !h.Up() {
		if err := h.Boot(ctx); err != nil {
			return err
		}
		if err := k.linkSocket(h); err != nil {
			return errors.Join(fmt.Errorf("link the socket of %s: %w", h.Name(), err), h.Kill())
		}
	}
	return h.StartDaemon(ctx, "--metrics-addr", h.Address().String()+":9323", "--metrics-allow-remote")
}

// linkSocket makes Dir.HostSocket lead to the socket of a host that has just booted. The way goes through the process id of the
// init, and then through a link that only this host has. Otherwise it would lead to the daemon of this machine as soon as another
// process gets that id.
func (k *Keeper) linkSocket(h *hosts.Host) error {
	own, link := h.MachinePath("/run/"+k.lab.Name()+"-"+h.Name()), k.dir.HostSocket(h.Name())
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(os.Symlink(strings.TrimPrefix(conn.DefaultSocket, "/run/"), own), os.Symlink(own, link))
}

// awaitDaemon waits until a host's daemon responds.
func awaitDaemon(ctx context.Context, h *hosts.Host) error {
	ctx, stop := context.WithTimeoutCause(ctx, readyTimeout, fmt.Errorf("no answer within %v", readyTimeout))
	defer stop()
	for wait.Sleep(ctx, pollInterval) {
		if !h.DaemonRuns() {
			return fmt.Errorf("the daemon of %s has exited: %s", h.Name(), h.LogTail(logTail))
		}
		if _, err := os.Stat(h.MachinePath(conn.DefaultSocket)); err != nil {
			continue // costs much less than a command
		}
		if _, err := run(ctx, h, nil, "info", "--stale"); err == nil {
			return nil
		}
	}
	return fmt.Errorf("wait for the daemon of %s: %w: %s", h.Name(), context.Cause(ctx), h.LogTail(logTail))
}

// swarmStateOf returns the node's state, as its own daemon reports it.
func swarmStateOf(ctx context.Context, h *hosts.Host) string {
	const format = `{{.Swarm.LocalNodeState}}{{if eq .Swarm.LocalNodeState "active"}}, {{if .Swarm.ControlAvailable}}manager{{else}}worker{{end}}{{end}}`
	ctx, stop := context.WithTimeout(ctx, stateTimeout)
	defer stop()
	state, err := run(ctx, h, nil, "info", "--stale", "--format", format)
	if err != nil {
		return "does not respond"
	}
	return state
}

// formSwarm joins the hosts to one swarm, the first of them as managers. It returns when each manager votes.
func formSwarm(ctx context.Context, all []*hosts.Host, managers int) error {
	first := all[0]
	if _, err := run(ctx, first, nil, "swarm", "init"); err != nil {
		return err
	}
	for i, h := range all[1:] {
		role := "worker"
		if i+1 < managers {
			role = "manager"
		}
		if err := join(ctx, h, first, role); err != nil {
			return err
		}
	}
	ctx, stop := context.WithTimeoutCause(ctx, readyTimeout, fmt.Errorf("not ready within %v", readyTimeout))
	defer stop()
	for {
		nodes, err := run(ctx, first, nil, "node", "ls", "--format", "{{.Hostname}}={{.Status}}/{{.ManagerStatus}}")
		if err == nil && strings.Count(nodes, "=Ready/") == len(all) && strings.Count(nodes, "/Reachable") == managers-1 {
			return nil
		}
		if !wait.Sleep(ctx, 2*pollInterval) {
			return fmt.Errorf("wait for the swarm: %w: %s", context.Cause(ctx), nodes)
		}
	}
}

// join joins a host to the swarm of a manager. The token is in no command line, which all users of the machine can read.
func join(ctx context.Context, h, manager *hosts.Host, role string) error {
	token, err := run(ctx, manager, nil, "swarm", "join-token", "--quiet", role)
	if err != nil {
		return err
	}
	read, write, err := os.Pipe()
	if err != nil {
		return err
	}
	defer read.Close()
	_, err = write.WriteString(token) // fits into the pipe
	if err := errors.Join(err, write.Close()); err != nil {
		return err
	}
	_, err = run(ctx, h, read, "swarm", "join", "--token-file", "-", manager.Address().String())
	return err
}

// run runs ctl on a host and returns its output. in may be nil.
func run(ctx context.Context, h *hosts.Host, in *os.File, args ...string) (string, error) {
	r, err := h.ExecWithInput(ctx, in, append([]string{"ctl"}, args...)...)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("ctl %s on %s: %s", strings.Join(args, " "), h.Name(), strings.TrimSpace(r.Stderr))
	}
	return strings.TrimSpace(r.Stdout), err
}
