// Package replicacheck compares the states of the managers.
//
// Each manager applies the same log and must reach the same state. Once an hour the
// leader commits an entry that requests a hash of the state. Every manager hashes its
// snapshot at that index, and the followers compare their hash with the leader's. After a
// difference the leader records it for "ctl node ls", and the follower replaces its state
// with the leader's. Both log and count it, and the follower continues to serve.
//
// Only managers of the same program version compare their states, because other versions
// may encode an equal state differently.
package replicacheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

const (
	// interval is the time between two comparisons. A hash costs about as much as a raft
	// snapshot, and a busy manager takes many of those in an hour.
	interval = time.Hour
	// hashTimeout limits how long the leader waits for its own hash of an index.
	hashTimeout = time.Minute
	// transferTimeout limits the transfer of a state. The receiving manager applies no
	// entries during the transfer.
	transferTimeout = 10 * time.Minute
)

// Consensus is the part of the raft group that a Checker needs.
type Consensus interface {
	// Leads reports whether this manager leads.
	Leads() bool
	// Leader returns a connection to the leader.
	Leader(ctx context.Context) (grpc.ClientConnInterface, error)
	// Replace calls fetch while this manager applies no entries. It installs the result
	// when this manager has reached the index of the fetched state. See
	// consensus.Runner.ReplaceState.
	Replace(ctx context.Context, fetch func(ctx context.Context, applied uint64) (index uint64, install func() error, err error)) error
}

// Config configures a Checker. Every field is required.
type Config struct {
	Store     *store.Store
	Consensus Consensus
	// Version is the version of this program.
	Version string
	// Ring and Place encrypt a state during its transfer.
	Ring  *sealed.Keyring
	Place func() sealed.FileContext
	// Commit proposes one operation. Only the leader calls it.
	Commit func(ctx context.Context, op *logv1.Operation) error
	// Record stores whether the state of a node's manager differs. Only the leader calls
	// it.
	Record func(ctx context.Context, node id.ID, differs bool) error
	Log    *slog.Logger
}

// A Checker compares the state of this manager with the leader's. On the leader it serves
// the comparisons of all managers.
type Checker struct {
	raftv1.UnimplementedReplicasServer

	cfg Config
	// compareNow makes the leader start a comparison before the interval ends. Capacity 1.
	compareNow chan struct{}

	mu     sync.Mutex    // guards the fields below
	hash   stateHash     // newest hash of this manager
	hashed chan struct{} // closed and replaced at each new hash

	differences atomic.Uint64
}

type stateHash struct {
	index  uint64
	sha256 []byte
}

// New returns a Checker.
func New(cfg Config) *Checker {
	return &Checker{cfg: cfg, compareNow: make(chan struct{}, 1), hashed: make(chan struct{})}
}

// Differences returns the number of differences found: on a follower in its own state, on
// the leader in the states of others.
func (c *Checker) Differences() uint64 { return c.differences.Load() }

// Lead commits the entries that request hashes. The leader runs it.
func (c *Checker) Lead(ctx context.Context) error {
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		case <-c.compareNow:
		}
		if err := c.cfg.Commit(ctx, &logv1.Operation{Op: &logv1.Operation_HashState{HashState: &logv1.HashState{}}}); err != nil && ctx.Err() == nil {
			c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "comparing the states of the managers failed, will retry at the next interval", slog.Any("err", err))
		}
	}
}

// Run hashes the state when an entry requests it, and compares the hash with the
// leader's.
func (c *Checker) Run(ctx context.Context) error {
	var replaced time.Time
	for {
		var snap *store.Snapshot
		select {
		case <-ctx.Done():
			return ctx.Err()
		case snap = <-c.cfg.Store.HashRequests():
		}
		differs, err := c.check(ctx, snap)
		switch {
		case ctx.Err() != nil:
		case err != nil:
			c.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "comparing the state with the leader's failed, will retry at the next interval",
				slog.Uint64("index", snap.Index()), slog.Any("err", err))
		case !differs:
		case time.Since(replaced) < interval/2:
			// The leader's own state gives another hash on this manager, so a second
			// transfer does not help.
			c.cfg.Log.LogAttrs(ctx, slog.LevelError, "state still differs from the leader's after it was replaced; report this with both managers' versions",
				slog.Uint64("index", snap.Index()))
		default:
			replaced = time.Now()
			c.replace(ctx, snap.Index())
		}
	}
}

// check hashes a snapshot and compares the hash with the leader's.
func (c *Checker) check(ctx context.Context, snap *store.Snapshot) (differs bool, err error) {
	sum, err := snap.Hash()
	if err != nil {
		return false, err
	}
	c.mu.Lock()
	c.hash = stateHash{index: snap.Index(), sha256: sum}
	close(c.hashed)
	c.hashed = make(chan struct{})
	c.mu.Unlock()
	if c.cfg.Consensus.Leads() {
		return false, nil
	}
	ctx, stop := context.WithTimeout(ctx, 2*hashTimeout)
	defer stop()
	conn, err := c.cfg.Consensus.Leader(ctx)
	if err != nil {
		return false, err
	}
	resp, err := raftv1.NewReplicasClient(conn).CompareState(ctx, &raftv1.CompareStateRequest{Index: snap.Index(), Sha256: sum, Version: c.cfg.Version})
	return resp.GetResult() == raftv1.CompareStateResponse_RESULT_DIFFERENT, err
}

// replace replaces this manager's state with the leader's.
func (c *Checker) replace(ctx context.Context, index uint64) {
	c.differences.Add(1)
	c.cfg.Log.LogAttrs(ctx, slog.LevelError, "state differs from the leader's, replacing it", slog.Uint64("index", index))
	ctx, stop := context.WithTimeout(ctx, transferTimeout)
	defer stop()
	if err := c.cfg.Consensus.Replace(ctx, c.fetch); err != nil {
		c.cfg.Log.LogAttrs(ctx, slog.LevelError, "replacing the state failed, will retry after the next comparison", slog.Any("err", err))
	}
}

// ownHash returns this manager's hash at an index. ok is false if the newest hash is of a
// later index, or if there is none within hashTimeout.
func (c *Checker) ownHash(ctx context.Context, index uint64) (sha256 []byte, ok bool) {
	ctx, stop := context.WithTimeout(ctx, hashTimeout)
	defer stop()
	for {
		c.mu.Lock()
		have, next := c.hash, c.hashed
		c.mu.Unlock()
		if have.index >= index {
			return have.sha256, have.index == index
		}
		select {
		case <-ctx.Done():
			return nil, false
		case <-next:
		}
	}
}

// CompareState compares the hash of another manager with the leader's. Only the leader
// serves it.
func (c *Checker) CompareState(ctx context.Context, req *raftv1.CompareStateRequest) (*raftv1.CompareStateResponse, error) {
	caller, ok := rpc.FromContext(ctx)
	if !ok || caller.Node.IsZero() {
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "compare states: the caller is not a node")
	}
	if req.GetVersion() != c.cfg.Version {
		return &raftv1.CompareStateResponse{Result: raftv1.CompareStateResponse_RESULT_NOT_COMPARED}, nil
	}
	own, ok := c.ownHash(ctx, req.GetIndex())
	if !ok {
		return &raftv1.CompareStateResponse{Result: raftv1.CompareStateResponse_RESULT_NOT_COMPARED}, nil
	}
	differs := !bytes.Equal(own, req.GetSha256())
	if err := c.cfg.Record(ctx, caller.Node, differs); err != nil {
		return nil, fmt.Errorf("compare states: record the result: %w", err)
	}
	if !differs {
		return &raftv1.CompareStateResponse{Result: raftv1.CompareStateResponse_RESULT_SAME}, nil
	}
	c.differences.Add(1)
	c.cfg.Log.LogAttrs(ctx, slog.LevelError, "state of a manager differs from the leader's",
		slog.String("node", caller.Node.String()), slog.Uint64("index", req.GetIndex()))
	return &raftv1.CompareStateResponse{Result: raftv1.CompareStateResponse_RESULT_DIFFERENT}, nil
}

var errNotLeader = errors.New("this manager is not the leader")
