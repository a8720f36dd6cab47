package released

import (
	"math"
	"os"
	"testing"

	"github.com/skep-project/skep/integration/internal/statedir"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
)

// unpack returns a copy of the state directory of a released node.
func (r release) unpack(host string) string {
	r.Helper()
	dir := r.TempDir()
	if err := statedir.Unpack(dir, r.path("state", "state-"+host+".tar.gz")); err != nil {
		r.Fatal(err)
	}
	return dir
}

// A manager is a store with the state of a manager, as after startup.
type manager struct {
	store *store.Store
	// db applies changes at once.
	db *store.DB
	// log applies operations as the loops of a leader do.
	log *storetest.Log
	// events has the events of the applied entries.
	events *events.Buffer
	// first is the index of the snapshot with which the replay started.
	first uint64
}

// newManager returns a manager with an empty state.
func newManager() *manager {
	m := &manager{events: &events.Buffer{}}
	m.store, m.db, m.log = storetest.New()
	m.store.Observe(m.events)
	return m
}

// replay returns the manager that starts with a state directory, after the entry with the index last.
func replay(t testing.TB, dir string, last uint64) *manager {
	t.Helper()
	m := newManager()
	m.first = statedir.Replay(t, dir, m.store, last)
	return m
}

// replayAll applies every entry of the log of dev01.
func (r release) replayAll() *manager {
	r.Helper()
	return r.replayUntil(math.MaxUint64)
}

// replayUntil applies every entry of the log of dev01, up to the one with the index last.
func (r release) replayUntil(last uint64) *manager {
	r.Helper()
	dir := r.unpack("dev01")
	statedir.ReplaceSnapshots(r, dir, os.DirFS(r.path("made", "first-snapshot")))
	return replay(r, dir, last)
}

func parseID(t testing.TB, b []byte) id.ID {
	t.Helper()
	x, err := id.FromBytes(b)
	if err != nil {
		t.Fatal(err)
	}
	return x
}
