package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// mustRejoin is in the output of "ctl info" on a manager whose log lacks acknowledged entries.
const mustRejoin = "it must rejoin"

// StartWithIncompleteLog starts the daemon of a manager whose log lost its last entries. The manager
// must work again, or report that it must rejoin; then it rejoins.
func (f *Fleet) StartWithIncompleteLog(ctx context.Context, m *Member, limit time.Duration) (rejoined bool, err error) {
	if err := f.AwaitOtherLeader(ctx, m, limit); err != nil {
		return false, err
	}
	if err := m.Start(ctx); err != nil {
		return false, err
	}
	return f.RejoinOrCatchUp(ctx, m, limit, func() bool { return true })
}

// AwaitOtherLeader waits until a manager other than m leads. A manager that lost acknowledged
// entries must not take part in the election.
func (f *Fleet) AwaitOtherLeader(ctx context.Context, m *Member, limit time.Duration) error {
	return Until(ctx, limit, func(ctx context.Context) error {
		lead, err := f.Leader(ctx)
		if err == nil && lead == m {
			err = fmt.Errorf("the managers still report %s as leader", m.Name())
		}
		return err
	})
}

// RejoinOrCatchUp waits until a manager with an incomplete log reports that it must rejoin, and then rejoins it as its message
// says. While mayCatchUp returns true, it also suffices that the manager works again.
func (f *Fleet) RejoinOrCatchUp(ctx context.Context, m *Member, limit time.Duration, mayCatchUp func() bool) (rejoined bool, err error) {
	refused := false
	err = Until(ctx, limit, func(ctx context.Context) error {
		out, err := m.Run(ctx, "ctl info")
		if refused = strings.Contains(out, mustRejoin); refused || err != nil {
			return err
		}
		if !mayCatchUp() {
			return fmt.Errorf("ctl info does not report that the manager must rejoin:\n%s", out)
		}
		return f.AwaitReady(ctx, time.Second)
	})
	if err != nil || !refused {
		return false, err
	}
	other := f.Managers()[0]
	if other == m {
		other = f.Managers()[1]
	}
	for _, verb := range []string{"demote", "promote"} {
		if _, err := other.Run(ctx, "ctl node "+verb+" "+m.Name()); err != nil {
			return false, err
		}
	}
	return true, nil
}
