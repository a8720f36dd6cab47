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

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// After a failed attempt the leader waits firstRetry. Each further failure doubles the time, up to lastRetry or the
	// interval of the schedule.
	firstRetry = time.Minute
	lastRetry  = time.Hour
	// longRotation is the time after which a root rotation that still waits gets a backup. The nodes already have certificates of the
	// next root, and an absent one can delay the end for weeks.
	longRotation = 15 * time.Minute
	// askTimeout limits the wait for one manager. Then the leader asks the next one.
	askTimeout = CommandTimeout + time.Minute
	// maxReason limits the stored reason why one manager has failed, in bytes.
	maxReason = 300
)

// A Scheduler lets the managers save backups by the schedule of the cluster. Every exported field is required.
type Scheduler struct {
	DB *store.DB
	// Self is the node of this manager.
	Self id.ID
	// Ask lets a manager save a backup, see [Command.Save].
	Ask func(ctx context.Context, manager id.ID) (*dispatchv1.SaveBackupResponse, error)
	Log *slog.Logger

	// unrecorded is the status after the last attempt, until the cluster state has it. A leader whose disk is nearly full
	// cannot write, and must still keep the interval.
	unrecorded *modelv1.BackupStatus
}

// Step saves a backup if one is due, and records the result in the cluster state. The leader calls it, one call at a time. After
// an error, the next call repeats only the record. If the leader changes before the result is recorded, the next one saves another
// backup.
func (s *Scheduler) Step(ctx context.Context) error {
	if snap := s.DB.Snapshot(); isDue(snap.Cluster(), s.status(snap.Cluster()), snap.Now()) {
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

// attempt lets a manager save a backup, and keeps the result in unrecorded. It returns an error only if ctx ends.
func (s *Scheduler) attempt(ctx context.Context, snap *store.Snapshot) error {
	began := snap.Now()
	by, size, failure := s.askManagers(ctx, snap)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if failure == nil {
		s.unrecorded = &modelv1.BackupStatus{SavedAt: began.UnixNano(), SavedBy: by, Size: size}
		return nil
	}
	after := s.DB.Snapshot()
	b := s.status(after.Cluster())
	b.Failures, b.FailedAt, b.Failure = b.GetFailures()+1, after.Now().UnixNano(), failure.Error()
	s.unrecorded = b
	return nil
}

// status returns a copy of the backup status of c, with the result of an unrecorded attempt.
func (s *Scheduler) status(c *modelv1.Cluster) *modelv1.BackupStatus {
	b := proto.CloneOf(cmp.Or(s.unrecorded, c.GetBackups(), &modelv1.BackupStatus{}))
	b.ScheduledAt = c.GetBackups().GetScheduledAt()
	return b
}

// isDue reports whether the leader should try to save a backup at the log time now.
func isDue(c *modelv1.Cluster, b *modelv1.BackupStatus, now time.Time) bool {
	every := clusterspec.BackupInterval(c)
	switch {
	case every == 0:
		return false
	case b.GetFailures() > 0:
		pause := min(firstRetry<<min(b.GetFailures()-1, 10), lastRetry, every)
		return now.Sub(time.Unix(0, b.GetFailedAt())) >= pause
	}
	// A backup from before a rotation restores a root that the nodes do not trust any more.
	outdatedAt := max(b.GetScheduledAt(), c.GetRoot().GetLast().GetEndedAt(), c.GetCondemned().GetEndedAt())
	if r := c.GetRoot().GetRotation(); r.GetPhase() == modelv1.RootPhase_ROOT_PHASE_RENEW && now.Sub(time.Unix(0, r.GetPhaseAt())) >= longRotation {
		outdatedAt = max(outdatedAt, r.GetPhaseAt())
	}
	return b.GetSavedAt() < outdatedAt || now.Sub(time.Unix(0, b.GetSavedAt())) >= every
}

// askManagers asks one manager after the other until one has saved a backup, and returns its name.
func (s *Scheduler) askManagers(ctx context.Context, snap *store.Snapshot) (by string, size uint64, err error) {
	var reasons []string
	for _, m := range s.managers(snap) {
		limited, stop := context.WithTimeout(ctx, askTimeout)
		resp, err := s.Ask(limited, m.node)
		stop()
		switch {
		case ctx.Err() != nil:
			return "", 0, ctx.Err()
		case err != nil:
			s.Log.LogAttrs(ctx, slog.LevelWarn, "a manager has not saved the scheduled backup, trying the others", slog.String("manager", m.name), slog.Any("err", err))
			reasons = append(reasons, fmt.Sprintf("%s: %s", m.name, rpc.OneLine(err.Error(), maxReason)))
		case !resp.GetNoCommand():
			return m.name, resp.GetSize(), nil
		}
	}
	if len(reasons) == 0 {
		return "", 0, errors.New("no manager has a backup command: add --backup-command to the flags of a daemon")
	}
	return "", 0, errors.New(strings.Join(reasons, "; "))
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
