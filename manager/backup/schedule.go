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
	// askTimeout limits the wait for one manager. Then the leader asks the next one.
	askTimeout = CommandTimeout + time.Minute
	// maxReason limits the stored reason why one manager has failed, in bytes.
	maxReason = 300
)

// A Scheduler lets the managers save backups by the schedule of the cluster. Every field is required.
type Scheduler struct {
	DB *store.DB
	// Self is the node of this manager.
	Self id.ID
	// Ask lets a manager save a backup, see [Command.Save].
	Ask func(ctx context.Context, manager id.ID) (*dispatchv1.SaveBackupResponse, error)
	Log *slog.Logger
}

// Step saves a backup if one is due, and records the result in the cluster state. The leader calls it. If the leader
// changes before the result is recorded, the next one saves another backup.
func (s Scheduler) Step(ctx context.Context) error {
	snap := s.DB.Snapshot()
	began := snap.Now()
	if !isDue(snap.Cluster(), began) {
		return nil
	}
	by, size, failure := s.askManagers(ctx, snap)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	_, err := s.DB.Update(ctx, nil, func(tx *store.Tx) error {
		c := proto.CloneOf(tx.Cluster())
		if c.Backups == nil {
			c.Backups = &modelv1.BackupStatus{}
		}
		if b := c.GetBackups(); failure != nil {
			b.Failures, b.FailedAt, b.Failure = b.GetFailures()+1, tx.Base().Now().UnixNano(), failure.Error()
		} else {
			c.Backups = &modelv1.BackupStatus{ScheduledAt: b.GetScheduledAt(), SavedAt: began.UnixNano(), SavedBy: by, Size: size}
		}
		return tx.PutCluster(c)
	})
	return err
}

// isDue reports whether the leader should try to save a backup at the log time now.
func isDue(c *modelv1.Cluster, now time.Time) bool {
	every, b := clusterspec.BackupInterval(c), c.GetBackups()
	switch {
	case every == 0:
		return false
	case b.GetFailures() > 0:
		pause := min(firstRetry<<min(b.GetFailures()-1, 10), lastRetry, every)
		return now.Sub(time.Unix(0, b.GetFailedAt())) >= pause
	}
	return b.GetSavedAt() < b.GetScheduledAt() || now.Sub(time.Unix(0, b.GetSavedAt())) >= every
}

// askManagers asks one manager after the other until one has saved a backup, and returns its name.
func (s Scheduler) askManagers(ctx context.Context, snap *store.Snapshot) (by string, size uint64, err error) {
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
func (s Scheduler) managers(snap *store.Snapshot) (out []namedManager) {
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
