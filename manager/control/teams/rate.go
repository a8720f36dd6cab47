package teams

import (
	"context"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/time/rate"

	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// burstSeconds is the time of which a team can save up its changes, so that a whole stack deploys without a pause.
	burstSeconds = 30
	// maxRateWait is how long a change waits for its turn. One that would wait longer is refused at once.
	maxRateWait = 5 * time.Second
)

// Rates keeps the changes of one team from filling the log for all. The zero value is ready to use.
type Rates struct {
	limiters sync.Map // a *rate.Limiter for the name of each team that has made a change
}

// Wait returns when the team may make one more change.
func (r *Rates) Wait(ctx context.Context, team *modelv1.TeamSpec) error {
	perSecond := int(team.GetChangesPerSecond())
	fresh := rate.NewLimiter(rate.Limit(perSecond), perSecond*burstSeconds)
	stored, _ := r.limiters.LoadOrStore(team.GetName(), fresh)
	limiter := stored.(*rate.Limiter)
	if limiter.Limit() != fresh.Limit() { // an admin has changed it
		r.limiters.Store(team.GetName(), fresh)
		limiter = fresh
	}
	if limiter.Allow() {
		return nil
	}
	wait, stop := context.WithTimeout(ctx, maxRateWait)
	defer stop()
	if limiter.Wait(wait) == nil || ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "team %s has requested more than %d changes a second", team.GetName(), perSecond),
		"try again in a few seconds; an admin can allow more: ctl team update --limit-rate NUMBER "+team.GetName())
}
