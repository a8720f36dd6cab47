package nodes

import (
	"context"
	"testing"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// world is a swarm with the server of its first manager. A test sets the agents in cfg.
type world struct {
	*swarmtest.World
	*Server
}

var num, web = swarmtest.Num, swarmtest.Web

func newWorld(t *testing.T, managers byte) *world {
	t.Helper()
	w := swarmtest.New(t)
	w.Init(managers, nil, false)
	return &world{w, New(Config{Self: num(1), DB: w.DB, Contact: w.Group.Contact, RecordUse: func(context.Context, rpc.Caller, *logv1.AuditEvent) error { return nil }})}
}
