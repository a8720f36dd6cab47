package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// longRotation is the time after which a root rotation that still waits gets a backup. The nodes already have certificates of the
	// next root, and an absent one can delay the end for weeks.
	longRotation = 15 * time.Minute
	// askTimeout limits the wait for one manager. Then the leader asks the next one.
	askTimeout = CommandTimeout + time.Minute
	// maxReason limits the stored reason why one manager has failed, in bytes.
	maxReason = 300
)

// backoff has the pauses of the leader after failed attempts. The interval of the schedule also limits them.
var backoff = wait.Backoff{First: time.Minute, Max: time.Hour}

// A Scheduler lets the managers save backups by the schedule of the cluster. Every exported field is required.
type Scheduler struct {
	DB *store.DB
	// Self is the node of this manager.
	Self id.ID
	// Ask lets a manager save a backup, see [Destination]. The error of a manager that has tried is a failed precondition.
	Ask func(ctx context.Context, manager id.ID, req *dispatchv1.SaveBackupRequest) (*dispatchv1.SaveBackupResponse, error)
	Log *slog.Logger

	// unrecorded is the status after the last attempt, until the cluster state has it. A leader whose disk is nearly full
	// cannot write, and must still keep the interval.
	unrecorded *modelv1.BackupStatus
}

// Step saves a backup if one is due, and records the result in the cluster state. The leader calls it, one call at a time. After
// an error, the next call repeats only the record. If the leader changes before the result is recorded, the next one saves another
// backup.
func (s *Scheduler) Step(ctx context.Context) error {
	if snap := s.DB.Snapshot(); isDue(snap, s.status(snap.Cluster())) {
		if err := s.attempt(ctx, snap); err != nil {
			return err
		}
	}
	if s.unrecorded == nil {
		return nil
	}
	_, err := s.DB.Update(ctx, nil, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		c.Backups = s.status(c)
		return tx.PutCluster(c)
	})
	if err == nil {
		s.unrecorded = nil
	}
	return err
}

// attempt lets the managers save a backup to the bucket and with a command, and keeps the result in unrecorded. If only one of the
// two works, the result has both the backup and the failure. attempt returns an error only if ctx ends.
func (s *Scheduler) attempt(ctx context.Context, snap *store.Snapshot) error {
	began, b := snap.Now(), s.status(snap.Cluster())
	var results []result
	hasBucket := snap.Cluster().GetSpec().GetBackup().GetRepository() != ""
	if hasBucket {
		results = append(results, s.upload(ctx, snap))
	}
	// With a bucket, a command is optional. A manager that does not answer may not have one, so it is no failure then.
	if r := s.askManagers(ctx, snap, &dispatchv1.SaveBackupRequest{}); !hasBucket || r.err == nil || r.refused {
		results = append(results, r)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	var reasons []string
	for _, r := range slices.Backward(results) { // the status names the manager that has uploaded
		if r.err != nil {
			reasons = slices.Insert(reasons, 0, r.err.Error())
			continue
		}
		b.SavedAt, b.SavedBy, b.Size = began.UnixNano(), r.by, r.size
	}
	if len(reasons) == 0 {
		b.Failures, b.FailedAt, b.Failure = 0, 0, ""
	} else {
		b.Failures, b.FailedAt, b.Failure = b.GetFailures()+1, s.DB.Snapshot().Now().UnixNano(), strings.Join(reasons, "; ")
	}
	s.unrecorded = b
	return nil
}

// status returns a copy of the backup status of c, with the result of an unrecorded attempt. A failure with an earlier schedule
// says nothing about the present one, and is dropped.
func (s *Scheduler) status(c *modelv1.Cluster) *modelv1.BackupStatus {
	b := proto.CloneOf(cmp.Or(s.unrecorded, c.GetBackups(), &modelv1.BackupStatus{}))
	if at := c.GetBackups().GetScheduledAt(); b.GetScheduledAt() != at {
		b.ScheduledAt, b.Failures, b.FailedAt, b.Failure = at, 0, 0, ""
	}
	return b
}

// isDue reports whether the leader should try to save a backup now.
func isDue(snap *store.Snapshot, b *modelv1.BackupStatus) bool {
	c, now := snap.Cluster(), snap.Now()
	every := clusterspec.BackupInterval(c)
	loginAt := loginSecret(snap).GetMeta().GetUpdatedAt() // new credentials are tried at once
	switch {
	case every == 0:
		return false
	case b.GetFailures() > 0:
		pause := min(backoff.After(int(b.GetFailures())), every)
		return b.GetFailedAt() < loginAt || now.Sub(time.Unix(0, b.GetFailedAt())) >= pause
	}
	// A backup from before a rotation restores a root that the nodes do not trust any more.
	outdatedAt := max(b.GetScheduledAt(), loginAt, c.GetRoot().GetLast().GetEndedAt(), c.GetCondemned().GetEndedAt())
	if r := c.GetRoot().GetRotation(); r.GetPhase() == modelv1.RootPhase_ROOT_PHASE_RENEW && now.Sub(time.Unix(0, r.GetPhaseAt())) >= longRotation {
		outdatedAt = max(outdatedAt, r.GetPhaseAt())
	}
	return b.GetSavedAt() < outdatedAt || now.Sub(time.Unix(0, b.GetSavedAt())) >= every
}

// A result tells which manager has saved a backup to one destination, or why none has.
type result struct {
	by   string
	size uint64
	err  error
	// refused is true if a manager has answered that it has tried and failed.
	refused bool
}

var errNoCommand = errors.New("no manager has a backup command: add --backup-command to the flags of a daemon, or set a bucket with --backup-repository")

// upload lets a manager upload a backup. It asks none if the state keeps all of them from uploading.
func (s *Scheduler) upload(ctx context.Context, snap *store.Snapshot) result {
	if _, err := openBucket(snap); err != nil {
		return result{err: err}
	}
	return s.askManagers(ctx, snap, &dispatchv1.SaveBackupRequest{Upload: true})
}

// askManagers asks one manager after the other until one has saved a backup.
func (s *Scheduler) askManagers(ctx context.Context, snap *store.Snapshot, req *dispatchv1.SaveBackupRequest) result {
	var reasons []string
	refused := false
	for _, m := range s.managers(snap) {
		limited, stop := context.WithTimeout(ctx, askTimeout)
		resp, err := s.Ask(limited, m.node, req)
		stop()
		switch {
		case ctx.Err() != nil:
			return result{err: ctx.Err()}
		case err != nil:
			s.Log.LogAttrs(ctx, slog.LevelWarn, "a manager has not saved the scheduled backup, trying the others", slog.String("manager", m.name), slog.Any("err", err))
			reasons = append(reasons, fmt.Sprintf("%s: %s", m.name, rpc.OneLine(err.Error(), maxReason)))
			refused = refused || errdefs.IsFailedPrecondition(err)
		case !resp.GetNoCommand():
			return result{by: m.name, size: resp.GetSize()}
		}
	}
	if len(reasons) == 0 {
		return result{err: errNoCommand}
	}
	return result{err: errors.New(strings.Join(reasons, "; ")), refused: refused}
}

type namedManager struct {
	node id.ID
	name string
}

// managers returns the managers that have the state, this one first.
func (s *Scheduler) managers(snap *store.Snapshot) (out []namedManager) {
	for m := range snap.Members() {
		node, err := id.FromBytes(m.GetNode())
		if err != nil || store.IsWitness(m) || m.GetStateDiffersSince() != 0 {
			continue
		}
		n, at := snap.Node(node), len(out)
		if node == s.Self {
			at = 0
		}
		out = slices.Insert(out, at, namedManager{node, cmp.Or(n.GetSpec().GetName(), n.GetDescription().GetHostname(), node.String())})
	}
	return out
}
