package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/internal/wait"
)

// namesFile contains the names for the DNS server.
const namesFile = "dns"

// namesBackoff has the pauses of a dnsServer after failures.
var namesBackoff = wait.Backoff{First: time.Second, Max: 30 * time.Second}

// namesTimeout limits how long a new container waits for the DNS server. After that it starts without
// names.
const namesTimeout = 10 * time.Second

// A dnsServer gives the process that answers the containers' DNS queries its names. The process
// runs while the node has a network. It outlives the daemon, and continues with its last names.
type dnsServer struct {
	process *detached.Supervisor
	files   string // directory of namesFile
	log     *slog.Logger
	wake    chan struct{} // capacity 1: there are new names
	leave   func()        // ends the supervision; nil without one. Used only by run

	mu      sync.Mutex // guards the fields below
	names   dns.State
	version uint64        // of names
	passed  uint64        // version of the names that the process has
	changed chan struct{} // closed and replaced when passed changes
}

func newDNSServer(process detached.Config, files string) (*dnsServer, error) {
	p, err := detached.New(process)
	return &dnsServer{process: p, files: files, log: process.Log, wake: make(chan struct{}, 1), changed: make(chan struct{})}, err
}

// setNames sets the names of all networks. It never blocks.
func (d *dnsServer) setNames(names dns.State) {
	d.mu.Lock()
	d.names = names
	d.version++
	d.mu.Unlock()
	wait.Notify(d.wake)
}

// awaitNames returns when the process has the newest names, and reports whether it has them within
// namesTimeout.
func (d *dnsServer) awaitNames(ctx context.Context) bool {
	ctx, stop := context.WithTimeout(ctx, namesTimeout)
	defer stop()
	d.mu.Lock()
	defer d.mu.Unlock()
	for wanted := d.version; d.passed < wanted; {
		changed := d.changed
		d.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		d.mu.Lock()
		if ctx.Err() != nil {
			return d.passed >= wanted
		}
	}
	return true
}

// run passes new names to the process until ctx ends. If there are networks, it supervises the
// process at once, with the names that it has: new names can need a manager.
func (d *dnsServer) run(ctx context.Context, networks bool) {
	defer d.release()
	if networks {
		d.supervise(ctx)
	}
	var retry <-chan time.Time
	for pause := namesBackoff.First; ; {
		select {
		case <-ctx.Done():
			return
		case <-d.wake:
		case <-retry:
		}
		err := d.update(ctx)
		if err == nil {
			retry, pause = nil, namesBackoff.First
			continue
		}
		if ctx.Err() == nil {
			d.log.LogAttrs(ctx, slog.LevelError, "updating the names of the container networks failed, will retry", slog.Duration("in", pause), slog.Any("err", err))
		}
		retry, pause = time.After(pause), namesBackoff.Next(pause)
	}
}

// update passes the newest names to the process. It starts the process for the first network, and
// ends it after the last.
func (d *dnsServer) update(ctx context.Context) error {
	d.mu.Lock()
	names, version := d.names, d.version
	d.mu.Unlock()
	if err := d.pass(ctx, names); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.passed = version
	close(d.changed)
	d.changed = make(chan struct{})
	return nil
}

func (d *dnsServer) pass(ctx context.Context, names dns.State) error {
	if len(names.Networks) == 0 {
		d.release()
		return d.process.Stop(ctx)
	}
	if err := d.write(names); err != nil {
		return err
	}
	d.supervise(ctx)
	if err := d.process.Reload(); err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, namesTimeout)
	defer stop()
	if err := d.process.AwaitStart(ctx); err != nil {
		return fmt.Errorf("wait for the DNS server: %w", err)
	}
	return nil
}

// write writes the names to their file. If it fails, the process keeps the names that it has.
func (d *dnsServer) write(names dns.State) error {
	if err := os.MkdirAll(d.files, 0o700); err != nil {
		return err
	}
	dir, err := os.OpenRoot(d.files)
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // the file is closed and synced
	return names.Write(dir, namesFile)
}

// supervise keeps the process running until release or the end of ctx.
func (d *dnsServer) supervise(ctx context.Context) {
	if d.leave != nil {
		return
	}
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		detached.Repeat(ctx, d.process.Run, func(err error, pause time.Duration) {
			d.log.LogAttrs(ctx, slog.LevelError, "supervising the DNS server of the containers failed, will retry", slog.Duration("in", pause), slog.Any("err", err))
		})
	})
	d.leave = func() { stop(); running.Wait() }
}

// release ends the supervision. The process continues to run.
func (d *dnsServer) release() {
	if d.leave != nil {
		d.leave()
		d.leave = nil
	}
}

// remove ends the process and deletes its names. Call it after run has returned.
func (d *dnsServer) remove(ctx context.Context) error {
	return errors.Join(d.process.Stop(ctx), os.RemoveAll(filepath.Join(d.files, namesFile)))
}
