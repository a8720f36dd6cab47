// Package controltest provides a swarm with the whole control API, for the tests of a part that need services. They call
// NewWorld, and must be outside of their package, because package control imports it.
//
// Package swarmtest has the state. The server has no CA and no events, so the tests of these are in package control.
package controltest

import (
	"context"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A World is a swarm with the server of its first manager.
type World struct {
	*swarmtest.World
	*control.Server
	// Events is empty unless the test lets it observe the store.
	Events *events.Buffer
}

// NewWorld returns a swarm with the given number of managers, see [swarmtest.World.Init]. Its server cannot ask nodes.
func NewWorld(t *testing.T, managers byte) *World {
	t.Helper()
	w := &World{World: swarmtest.New(t), Events: &events.Buffer{}}
	w.Init(managers, nil, false)
	w.SetCallNode(nil)
	return w
}

// SetCallNode replaces the server by one whose agents answer with call.
func (w *World) SetCallNode(call swarmtest.Call) {
	w.Helper()
	s, err := control.New(w.Config(call))
	if err != nil {
		w.Fatal(err)
	}
	w.Server, w.API = s, s
}

// Config returns the configuration of a server whose agents answer with call.
func (w *World) Config(call swarmtest.Call) control.Config {
	return control.Config{
		Self: swarmtest.Num(1), DB: w.DB, Group: w.Group, Events: w.Events, CallNode: call,
		RecordUse: func(context.Context, rpc.Caller, *logv1.AuditEvent) error { return nil },
		Users:     struct{ control.UserCA }{}, Roots: struct{ control.RootRotator }{},
		Managers:       func(*store.Snapshot) *cav1.ManagerList { return &cav1.ManagerList{} },
		SignCheckpoint: func(*modelv1.RootCA, audit.Purpose, *audit.Seal) error { return errdefs.ErrNotImplemented },
	}
}
