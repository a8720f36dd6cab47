package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// web returns the state of a network whose only peer has the given number.
func web(peer uint32) *dispatchv1.NetworkState {
	return &dispatchv1.NetworkState{Networks: []*dispatchv1.Network{{Name: "web"}}, Peers: []*dispatchv1.NetworkPeer{{Number: peer}}}
}

// applyNetworks applies a message with a changed network state.
func (f *fixture) applyNetworks(a *dispatchv1.Assignments, n *dispatchv1.NetworkState) {
	f.t.Helper()
	a.Networks = n
	f.apply(a)
}

func (f *fixture) wantNetworks(what string, state *dispatchv1.NetworkState, index uint64, calls int) {
	f.t.Helper()
	if got, n := f.lastNetworks(); !proto.Equal(got.state, state) || got.index != index || n != calls {
		f.t.Errorf("%s: received %v of index %d in call %d, want %v of index %d in call %d", what, got.state, got.index, n, state, index, calls)
	}
}

func TestNetworksAreReceivedBeforeTheirTasksStart(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		empty := &dispatchv1.NetworkState{}
		f.wantNetworks("a new node", nil, 0, 0)
		first := web(1)
		f.applyNetworks(f.complete(5, f.put(id.New(), 4, taskstate.Running)), first)
		f.wantNetworks("the first set", first, 5, 1)
		if got, _ := f.lastNetworks(); got.containers != 0 || len(f.host.Running()) != 1 {
			t.Errorf("%d containers when the networks were received, %v running now; want none and one", got.containers, f.host.Running())
		}
		f.apply(f.increment(6))
		f.wantNetworks("no change", first, 5, 1)
		f.applyNetworks(f.increment(8), web(2))
		f.applyNetworks(f.increment(7), web(3)) // of the stream before, which is behind
		f.wantNetworks("an older increment", web(2), 8, 2)
		f.applyNetworks(f.complete(9), empty)
		f.wantNetworks("no task in a network", empty, 9, 3)
	})
}

func TestNetworksDoNotWaitForTheJournal(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.applyNetworks(f.complete(5), web(1))
		f.journal.commitLock <- struct{}{} // the disk is slow
		applied := make(chan struct{})
		go func() {
			defer close(applied)
			f.applyNetworks(f.increment(6, f.put(id.New(), 6, taskstate.Running)), web(2))
		}()
		f.wantNetworks("during the write", web(2), 6, 2)
		if got := f.host.Running(); len(got) > 0 {
			t.Errorf("%v run before the journal has them", got)
		}
		<-f.journal.commitLock
		<-applied
	})
}

// TestTheJournalHasACopyOfTheNetworks checks that changes of the networks cause few writes, and
// that a restarted worker continues with the last copy.
func TestTheJournalHasACopyOfTheNetworks(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.applyNetworks(f.complete(5), web(0))
		time.Sleep(time.Minute)
		writes := lastTx(t, f.journal)
		for n := range uint32(100) { // in 10 seconds
			f.applyNetworks(f.increment(6+uint64(n)), web(n+1))
			time.Sleep(networksDelay / 50)
		}
		if n := lastTx(t, f.journal) - writes; n < 1 || n > 2 {
			t.Errorf("%d writes for 100 changes in %v, want 1 or 2", n, 2*networksDelay)
		}
		time.Sleep(networksDelay)
		synctest.Wait()
		f.crash()
		f.start()
		f.wantNetworks("after a crash", web(100), 105, 1)
		if got, _ := f.lastNetworks(); !got.copied {
			t.Error("the journal's copy was received as if the managers had sent it")
		}
		if history, index := f.Position(); history != f.history || index != 105 {
			t.Errorf("after a crash the position is %d, want that of the networks, 105", index)
		}
		f.applyNetworks(f.increment(106), web(101))
		if got, _ := f.lastNetworks(); got.copied {
			t.Error("a state of the managers was received as a copy")
		}
		f.halt()
		f.start()
		f.wantNetworks("after a restart", web(101), 106, 1)

		f.history = id.New()
		other := f.complete(3)
		other.Confirmed = true
		f.apply(other) // the journal's copy belongs to the history before
		f.halt()
		f.start()
		f.wantNetworks("in another history", nil, 0, 0)
	})
}

func TestTheJournalHasACopyOfThePublishedPortsOfANodeWithoutNetworks(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		ports := &dispatchv1.NetworkState{Services: []*dispatchv1.NetworkService{{Ports: []*modelv1.PublishedPort{{Published: 8080, Target: 80}}}}}
		f.applyNetworks(f.complete(5), ports)
		f.halt()
		f.start()
		f.wantNetworks("after a restart", ports, 5, 1)
	})
}

func TestTheJournalGetsEachRankOfAFloatingAddressAtOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		for rank := range uint32(3) {
			path := &dispatchv1.DataPath{FloatingAddresses: []*dispatchv1.FloatingAddress{{Address: "192.0.2.10", Rank: rank}}}
			state, index := &dispatchv1.NetworkState{DataPath: path}, uint64(5+rank)
			f.applyNetworks(f.complete(index), state)
			time.Sleep(networksDelay / 50)
			f.crash()
			f.start()
			f.wantNetworks("after a crash", state, index, 1)
		}
	})
}
