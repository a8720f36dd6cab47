package rootca

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/keys"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// scheduledBy is the initiator of a scheduled rotation.
const scheduledBy = "the swarm"

// CheckSchedule returns an error if a cluster has a schedule and a root that an operator has given. The leader would replace
// that root by one of its own, or could not replace it at all.
func CheckSchedule(c *modelv1.Cluster) error {
	root := c.GetRoot()
	given := root.GetGiven() || len(root.GetExternal()) > 0 || root.GetRotation().GetFrom().GetGiven() || root.GetRotation().GetTo().GetGiven()
	if !given || c.GetSpec().GetRootRotation() == 0 {
		return nil
	}
	change := "ctl swarm ca --rotate"
	if len(root.GetExternal()) > 0 {
		change = `ctl swarm ca --rotate --ca-cert FILE --ca-key FILE --cross-cert FILE", and then "` + change
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "a swarm cannot have both --root-rotation and a root of yours, because the leader creates each next root"),
		`to use your root: "ctl swarm update --root-rotation off"; to use the schedule, first change to a root of the swarm: "`+change+`"`)
}

// CheckTokenExpiry returns an error if the schedule of c can end a join token before it expires. A joining node follows only
// some rotations from the root in its token.
func CheckTokenExpiry(c *modelv1.Cluster, t *modelv1.JoinToken, createdAt int64) error {
	every := time.Duration(c.GetSpec().GetRootRotation())
	lifetime := time.Duration(t.GetExpiresAt() - createdAt).Round(time.Second)
	if every == 0 || t.GetEnd() != 0 || lifetime <= ca.MaxPreviousRoots*every {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "a join token for %v does not fit --root-rotation %v, because it works through only %d rotations", lifetime, every, ca.MaxPreviousRoots),
		fmt.Sprintf(`use a longer interval, or tokens with a --ttl of at most %v; "ctl swarm token ls" lists them`, ca.MaxPreviousRoots*every))
}

// isDue reports whether the leader should start a rotation at the log time now.
func isDue(c *modelv1.Cluster, now time.Time) bool {
	next := clusterspec.NextRootRotation(c)
	if next.IsZero() || now.Before(next) || c.GetCondemnation() != nil {
		return false
	}
	_, err := From(c, &controlv1.RotateRootRequest{}) // for example while the data keys are replaced
	return err == nil
}

// StartScheduled starts a rotation if one is due. It has the default policy, so it locks nobody out. create
// returns the next root.
func StartScheduled(ctx context.Context, db *store.DB, log *slog.Logger, create func(context.Context, *modelv1.Cluster, *controlv1.RotateRootRequest) (Next, error)) error {
	snap := db.Snapshot()
	if !isDue(snap.Cluster(), snap.Now()) {
		return nil
	}
	msg := &controlv1.RotateRootRequest{RequestId: id.New().Bytes()}
	next, err := create(ctx, snap.Cluster(), msg)
	if err != nil {
		return fmt.Errorf("start the scheduled root rotation: %w", err)
	}
	return keys.RunStep(ctx, db, log, func(tx *store.Tx) keys.Step {
		if !isDue(tx.Cluster(), tx.Base().Now()) {
			return keys.Step{}
		}
		return keys.Step{Description: "scheduled root rotation started", Change: func(tx *store.Tx) error {
			c := proto.CloneOf(tx.Cluster())
			if err := Begin(c, msg, next, scheduledBy, tx.Base().Now().UnixNano()); err != nil {
				return err
			}
			c.Root.Rotation.WaitsForLogins = true
			return tx.PutCluster(c)
		}}
	})
}
