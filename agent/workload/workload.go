// Package workload gives containers the certificates and tokens of their services: as files, and by SPIFFE's Workload API. Pass the
// Keeper of [New] to the runtime, give it each trust bundle, and call its Run.
//
// It creates the keys, renews the certificates, and signals the containers to reload them. A manager signs; see package manager/workload.
//
// Each task has a tmpfs. Its container sees only the directory "shared". The file "state" has what the next daemon needs to
// continue without a manager, with the reserve.
//
// Invariants: no key reaches a disk. All files of a task change with one rename. The socket alone decides which task asks.
package workload

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// Config configures a Keeper. One that only detaches needs only Dir, Listen and Log.
type Config struct {
	// Dir gets a directory for each task.
	Dir string
	// Node is the id of this node. The tasks that the host has run under another one keep their last files.
	Node id.ID
	// Sign asks a manager.
	Sign func(context.Context, *workloadv1.SignRequest) (*workloadv1.SignResponse, error)
	// Managers returns the addresses of the managers that the node knows. Each task reads them at least once a minute.
	Managers func() []string
	// Container returns the controller of a task.
	Container func(task id.ID) exec.Controller
	// Listen replaces the kernel's sockets in tests. The directories are then no tmpfs.
	Listen func(path string) (net.Listener, error)
	Log    *slog.Logger
}

// A Keeper is the [exec.Identities] of a node.
type Keeper struct {
	cfg   Config
	added chan struct{} // capacity 1: a task waits for Run to start it

	mu    sync.Mutex // guards the fields below, and task.stop; held for memory only
	tasks map[id.ID]*task
	trust *modelv1.TrustBundle // as the managers have sent it; nil before their first message
}

var _ exec.Identities = (*Keeper)(nil)

// New returns a Keeper with the tasks of the former daemon.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, added: make(chan struct{}, 1), tasks: map[id.ID]*task{}}
	entries, _ := os.ReadDir(cfg.Dir) // missing until the first task
	for _, e := range entries {
		x, err := id.Parse(e.Name())
		if err != nil {
			continue
		}
		switch s, err := loadState(k.dirOf(x)); {
		case err == nil && bytes.Equal(s.GetNode(), cfg.Node.Bytes()):
			k.tasks[x] = k.newTask(x, s)
			k.tasks[x].announcing.next = time.Now().Add(startTime) // its container can be about to start
		case err != nil && !errors.Is(err, os.ErrNotExist): // otherwise the task had no certificate yet, so its container has not started
			cfg.Log.Warn("reading the certificate of a task failed, it is not renewed", slog.String("task", x.String()), slog.Any("err", err))
		}
	}
	return k
}

func (k *Keeper) dirOf(task id.ID) string { return filepath.Join(k.cfg.Dir, task.String()) }

// Run renews the certificates and serves the sockets until ctx ends. The files stay.
func (k *Keeper) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		k.mu.Lock()
		for _, t := range k.tasks {
			if t.stop == nil {
				taskCtx, stop := context.WithCancel(ctx)
				t.stop = stop
				running.Go(func() { defer stop(); t.run(taskCtx) })
			}
		}
		k.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-k.added:
		}
	}
}

// SetTrust takes the bundle from a manager, which each new session repeats. b may be nil. Renewals that have failed are tried again
// at once. It does not block.
func (k *Keeper) SetTrust(b *modelv1.TrustBundle) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.trust = b
	for _, t := range k.tasks {
		wait.Notify(t.wake)
	}
}

func (k *Keeper) sentTrust() *modelv1.TrustBundle {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.trust
}

// Files implements [exec.Identities].
func (k *Keeper) Files(task id.ID) string { return filepath.Join(k.dirOf(task), sharedDir) }

func (k *Keeper) find(x id.ID) *task {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tasks[x]
}

// Attach implements [exec.Identities].
func (k *Keeper) Attach(ctx context.Context, x id.ID, settings *modelv1.ServiceIdentity, owners *workloadv1.Owners) error {
	if err := k.Detach(x); err != nil {
		return err
	}
	if err := k.createDir(k.dirOf(x), owners); err != nil {
		return fmt.Errorf("create the directory for the certificate: %w", err)
	}
	t := k.newTask(x, &workloadv1.TaskState{Node: k.cfg.Node.Bytes(), Settings: settings, Owners: owners})
	k.mu.Lock()
	k.tasks[x] = t
	k.mu.Unlock()
	wait.Notify(k.added)
	for {
		v := t.view()
		if len(v.state.GetPublished()) > 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for the certificate of the service: %w", context.Cause(ctx))
		case <-v.changed:
		}
	}
}

// Detach implements [exec.Identities].
func (k *Keeper) Detach(x id.ID) error {
	if t := k.find(x); t != nil {
		k.mu.Lock()
		if t.stop == nil { // Run must not start it any more
			t.stop = func() {}
			close(t.ended)
		}
		k.mu.Unlock()
		t.stop()
		<-t.ended
		k.mu.Lock()
		delete(k.tasks, x)
		k.mu.Unlock()
	}
	if err := k.removeDir(k.dirOf(x)); err != nil {
		return fmt.Errorf("delete the certificate of task %s: %w", x, err)
	}
	return nil
}

// List returns the certificates of some tasks.
func (k *Keeper) List(_ context.Context, req *workloadv1.ListCertificatesRequest) (*workloadv1.ListCertificatesResponse, error) {
	resp := &workloadv1.ListCertificatesResponse{}
	for _, b := range req.GetTasks() {
		x, _ := id.FromBytes(b) // an invalid id is that of no task
		if t := k.find(x); t != nil {
			resp.Certificates = append(resp.Certificates, t.describe())
		}
	}
	return resp, nil
}

// Stats counts the certificates of a node.
type Stats struct {
	ByState map[modelv1.CertificateState]int
	// Faults is the number of tasks with a [modelv1.TaskCertificate.Fault].
	Faults int
}

// Stats returns the current numbers.
func (k *Keeper) Stats() Stats {
	s := Stats{ByState: map[modelv1.CertificateState]int{}}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range k.tasks {
		c := t.describe()
		if s.ByState[c.GetState()]++; c.GetFault() != "" {
			s.Faults++
		}
	}
	return s
}
