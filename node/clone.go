package node

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

const (
	// suspicionFile stores a cloneSuspicion, because the identity has the new address after the first start.
	suspicionFile = "unconfirmed.json"
	// originalTimeout limits the question whether the original manager answers. originalInterval is the pause between two
	// questions.
	originalTimeout  = 2 * time.Second
	originalInterval = 2 * time.Second
	// originalWatchInterval is that pause while the manager of this machine runs.
	originalWatchInterval = 5 * time.Second
)

// errOriginalAnswers ends a manager that has started although its machine is a clone.
var errOriginalAnswers = errors.New("this manager already runs on another machine")

// suspectClone sets the suspicion with which a membership starts. It must run before the address of the node is updated.
func (mem *member) suspectClone(ctx context.Context) {
	n, settings := mem.node, mem.me.Settings
	lacks := func(address string) bool { return interfaceOf(n.addresses(), endpoint{advertise: address}) == "" }
	data, err := durable.ReadFile(n.state, suspicionFile)
	stored, err := parseSuspicion(data, err, settings.Advertise)
	if err != nil {
		n.cfg.Log.LogAttrs(ctx, slog.LevelError, "reading why this machine may be a clone failed, so the suspicion stays",
			slog.String("file", suspicionFile), slog.Any("err", err))
	}
	var do cloneActions
	mem.suspicion, do = stored.after(membershipStarted{
		boot: n.boot, advertise: settings.Advertise,
		lostAdvertised: settings.Interface != "" && lacks(settings.Advertise), lacksSuspected: stored.exists() && lacks(stored.Address),
	})
	if do.save { // at once, because the identity is about to get the new address
		n.saveSuspicion(mem.suspicion)
	}
	if mem.suspicion.exists() {
		n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "this machine may be a clone, so its tasks and networks wait until the managers accept it",
			slog.String("was", mem.suspicion.Address))
	}
}

// observe changes the suspicion after an event, and acts on the change. It does not wait for the disk.
func (mem *member) observe(e cloneEvent) {
	mem.mu.Lock()
	do, s := mem.observeLocked(e), mem.suspicion
	mem.mu.Unlock()
	if do.warnRefused {
		mem.node.cfg.Log.Warn("the managers refuse this machine as a clone", "reason", s.Refusal)
	}
	if do.warnOriginal {
		mem.node.cfg.Log.Warn("this machine is a clone of a running manager, so its manager does not run", "original", s.Address)
	}
}

// observeLocked is observe for a caller that holds mem.mu, and leaves the warnings to that caller. The network only notes its
// new state in memory. That happens under the mutex, so that a restore cannot overtake a later refusal.
func (mem *member) observeLocked(e cloneEvent) (do cloneActions) {
	mem.suspicion, do = mem.suspicion.after(e)
	if do.restore != nil {
		mem.network.Restore(do.restore.state, do.restore.index)
	}
	if do.dropNetwork {
		mem.network.SetState(nil, 0)
	}
	if do.save {
		wait.Notify(mem.unsavedSuspicion)
	}
	return do
}

// keepSuspicionSaved writes the newest suspicion after each change, until stop is closed and no change is left.
func (mem *member) keepSuspicionSaved(stop <-chan struct{}) {
	for {
		select {
		case <-mem.unsavedSuspicion:
			mem.node.saveSuspicion(mem.currentSuspicion())
		case <-stop:
			if len(mem.unsavedSuspicion) == 0 {
				return
			}
		}
	}
}

// saveSuspicion stores s, or removes the file if there is no suspicion. A full disk must not stop the node, so it only logs an error.
func (n *Node) saveSuspicion(s cloneSuspicion) {
	data, err := json.Marshal(s)
	switch {
	case err != nil:
	case s.exists():
		err = durable.WriteFile(n.state, suspicionFile, append(data, '\n'))
	default:
		err = durable.Remove(n.state, suspicionFile)
	}
	if err != nil {
		n.cfg.Log.Warn("saving whether this machine may be a clone failed", "err", err)
	}
}

func (mem *member) currentSuspicion() cloneSuspicion {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	return mem.suspicion
}

// restoreNetwork passes the journal's copy of the network state on, unless this machine may be a clone.
func (mem *member) restoreNetwork(state *dispatchv1.NetworkState, index uint64) {
	mem.observe(journalRead{network: &networkCopy{state, index}, hasRouter: mem.network.HasRouter()})
}

// onAccepted records that a manager has given this machine a session.
func (mem *member) onAccepted() {
	if mem.currentSuspicion().exists() {
		mem.observe(sessionAccepted{at: time.Now(), alone: !mem.hasOthers(), hasAddress: mem.snapshot().addressErr == nil})
	}
}

// onRefusedAsClone records that a manager knows another machine with the identity of this node.
func (mem *member) onRefusedAsClone(reason string) {
	mem.observe(sessionRefused{reason: reason, advertise: mem.advertised(), boot: mem.node.boot})
}

// waitWhileOriginalAnswers keeps the manager of a clone from starting. The other managers would refuse it, but the clone of
// the only manager would lead a second swarm with the same keys. The function returns when ctx ends, when the managers
// accept this machine, or when the original has never answered or not for a long time.
func (mem *member) waitWhileOriginalAnswers(ctx context.Context) {
	defer mem.observe(waitEnded{})
	var answeredAt time.Time
	if mem.currentSuspicion().proof() != "" { // the original has answered before, and may be restarting now
		answeredAt = time.Now()
	}
	for s := mem.currentSuspicion(); s.exists(); s = mem.currentSuspicion() {
		if mem.answersAt(ctx, s.Address) {
			answeredAt = time.Now()
			mem.observe(originalAnswered{})
		} else if answeredAt.IsZero() || time.Since(answeredAt) >= clusterspec.CloneWait {
			return
		}
		if !wait.Sleep(ctx, originalInterval) {
			return
		}
	}
}

// watchOriginal runs beside the manager, because a clone may not have reached the original at its start. It returns
// errOriginalAnswers if the original answers. It ends the suspicion if that does not happen within clusterspec.CloneWait after
// the only manager has accepted itself.
func (mem *member) watchOriginal(ctx context.Context) error {
	for mem.currentSuspicion().exists() && wait.Sleep(ctx, originalWatchInterval) {
		mem.observe(timePassed{time.Now()})
		if s := mem.currentSuspicion(); !s.selfAcceptedAt.IsZero() && mem.answersAt(ctx, s.Address) && !mem.isReachedAt(s.Address) {
			return errOriginalAnswers
		}
	}
	return nil
}

// confirmOriginal asks again after the manager of this machine has stopped. If nothing answers now, the previous address is
// forwarded to this machine, whose own manager had answered, and the suspicion ends.
func (mem *member) confirmOriginal(ctx context.Context) {
	const attempts = 3
	address := mem.currentSuspicion().Address
	for range attempts {
		if mem.answersAt(ctx, address) {
			mem.observe(originalAnswered{})
			return
		}
		if !wait.Sleep(ctx, originalInterval) {
			return
		}
	}
	mem.observe(originalDisproved{})
}

// isReachedAt reports whether an address leads to this machine, whose own manager then answers there.
func (mem *member) isReachedAt(address string) bool {
	return address == mem.advertised() || interfaceOf(mem.node.addresses(), endpoint{advertise: address}) != ""
}

// answersAt reports whether a manager with the identity of this node answers at an address. The TLS handshake proves the identity.
func (mem *member) answersAt(ctx context.Context, address string) bool {
	ctx, stop := context.WithTimeout(ctx, originalTimeout)
	defer stop()
	self := rpc.Peer{Node: mem.identity.Node, Grace: rpc.ExpiredGrace}
	conn, err := rpc.Dial(address, rpc.ClientTLS(mem.node.holder, self), rpc.WithDialer(mem.node.cfg.Environment.dial())...)
	if err != nil {
		return false
	}
	defer conn.Close()
	_, err = raftv1.NewRaftClient(conn).Ping(ctx, &raftv1.PingRequest{})
	return err == nil
}
