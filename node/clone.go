package node

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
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

// A cloneSuspicion says why this machine may be a clone of another one. Until the managers accept such a machine, it
// starts no task and does not restore its network, which has the WireGuard key and the floating addresses of the original.
// The zero value means that there is no suspicion.
type cloneSuspicion struct {
	// Address is the advertised address of the node when the suspicion began.
	Address string `json:"address"`
	// Refusal is the reason for which the managers have refused this machine as a clone. If it is empty, the machine has only
	// started without Address.
	Refusal string `json:"refusal,omitempty"`
	// RefusedBoot is the boot id that the managers have refused. After a reboot, they decide again.
	RefusedBoot []byte `json:"refused_boot,omitempty"`

	// refusedNow is true if RefusedBoot is the current boot.
	refusedNow bool
	// originalAnswers is true while the manager of this node runs on another machine at Address.
	originalAnswers bool
	// selfAcceptedAt is the time at which this machine, as the only manager, has accepted itself. It is zero before that.
	selfAcceptedAt time.Time
	// restoreNetwork restores the network from the journal. It is nil if nothing was withheld.
	restoreNetwork func()
}

func (s cloneSuspicion) exists() bool { return s.Address != "" }

// proof returns why this machine is certainly a clone, or "".
func (s cloneSuspicion) proof() string {
	switch {
	case s.refusedNow:
		return s.Refusal
	case s.originalAnswers:
		return fmt.Sprintf(`two machines use this node's identity: its manager already runs at %s, so this machine is a clone; `+
			`shut it down, or run "ctl swarm leave --force" here`, s.Address)
	}
	return ""
}

// renewalObstacle returns why this machine must not request a certificate, or "". The new certificate of a clone would
// supersede that of the original. A suspicion alone does not stop the only manager, which asks only itself, or a node that
// needs a new certificate before it can get a session.
func (s cloneSuspicion) renewalObstacle(alone, expired bool) string {
	if proof := s.proof(); proof != "" || !s.exists() || alone || expired {
		return proof
	}
	return "this machine may be a clone, and the managers have not accepted it yet"
}

// suspectClone sets the suspicion with which a membership starts. It must run before the address of the node is updated.
func (mem *member) suspectClone(ctx context.Context) {
	n, settings := mem.node, mem.me.Settings
	lacks := func(address string) bool { return interfaceOf(n.addresses(), endpoint{advertise: address}) == "" }
	var stored cloneSuspicion
	if data, err := durable.ReadFile(n.state, suspicionFile); err == nil && json.Unmarshal(data, &stored) != nil {
		stored = cloneSuspicion{}
	}
	switch {
	case stored.exists() && (stored.Refusal != "" || lacks(stored.Address)):
		stored.refusedNow = bytes.Equal(stored.RefusedBoot, n.boot)
		mem.suspicion = stored
	case settings.Interface != "" && lacks(settings.Advertise):
		mem.suspicion = cloneSuspicion{Address: settings.Advertise}
		n.saveSuspicion(mem.suspicion)
	default:
		if stored.exists() {
			n.saveSuspicion(cloneSuspicion{})
		}
		return
	}
	n.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "this machine may be a clone, so its tasks and networks wait until the managers accept it",
		slog.String("was", mem.suspicion.Address))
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

// restoreNetwork passes the journal's copy of the network state on, unless this machine may be a clone. If the router
// exists, only the daemon has restarted, and running containers need their network.
func (mem *member) restoreNetwork(state *dispatchv1.NetworkState, index uint64) {
	restore, running := func() { mem.network.Restore(state, index) }, mem.network.HasRouter()
	mem.mu.Lock()
	defer mem.mu.Unlock()
	if mem.suspicion.Refusal != "" || mem.suspicion.exists() && !running {
		mem.suspicion.restoreNetwork = restore
		return
	}
	restore()
}

// addressIsBackLocked ends a suspicion whose only reason was that the address came late. The caller holds mem.mu.
func (mem *member) addressIsBackLocked() {
	if s := mem.suspicion; s.Address == mem.me.Settings.Advertise && s.Refusal == "" {
		mem.endSuspicionLocked()
		if s.restoreNetwork != nil {
			s.restoreNetwork()
		}
	}
}

// onAccepted ends the suspicion, because a manager has given this machine a session. The only manager accepts itself even
// if it is a clone, so watchOriginal ends its suspicion. That can begin only when the machine has an address.
func (mem *member) onAccepted() {
	if !mem.currentSuspicion().exists() {
		return
	}
	alone := !mem.hasOthers()
	mem.mu.Lock()
	defer mem.mu.Unlock()
	switch s := mem.suspicion; {
	case !alone:
		mem.endSuspicionLocked()
	case s.exists() && mem.addressErr == nil && !s.originalAnswers && s.selfAcceptedAt.IsZero():
		mem.suspicion = cloneSuspicion{Address: s.Address, selfAcceptedAt: time.Now()}
		mem.node.saveSuspicion(mem.suspicion)
	}
}

func (mem *member) endSuspicionLocked() {
	mem.suspicion = cloneSuspicion{}
	mem.node.saveSuspicion(mem.suspicion)
}

// onRefusedAsClone takes the network down. It is up if nothing has suggested that this machine is a clone.
func (mem *member) onRefusedAsClone(reason string) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	mem.network.SetState(nil, 0)
	if s := &mem.suspicion; !s.refusedNow {
		mem.node.cfg.Log.Warn("the managers refuse this machine as a clone", "reason", reason)
		s.Address, s.Refusal, s.RefusedBoot, s.refusedNow = cmp.Or(s.Address, mem.me.Settings.Advertise), reason, mem.node.boot, true
		mem.node.saveSuspicion(*s)
	}
}

// waitWhileOriginalAnswers keeps the manager of a clone from starting. The other managers would refuse it, but the clone of
// the only manager would lead a second swarm with the same keys. The function returns when ctx ends, when the managers
// accept this machine, or when the original has never answered or not for a long time.
func (mem *member) waitWhileOriginalAnswers(ctx context.Context) {
	defer mem.setOriginalAnswers(ctx, false)
	var answeredAt time.Time
	if mem.currentSuspicion().proof() != "" { // the original has answered before, and may be restarting now
		answeredAt = time.Now()
	}
	for s := mem.currentSuspicion(); s.exists(); s = mem.currentSuspicion() {
		if mem.answersAt(ctx, s.Address) {
			answeredAt = time.Now()
			mem.setOriginalAnswers(ctx, true)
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
		switch s := mem.currentSuspicion(); {
		case s.selfAcceptedAt.IsZero():
		case time.Since(s.selfAcceptedAt) >= clusterspec.CloneWait:
			mem.mu.Lock()
			mem.endSuspicionLocked()
			mem.mu.Unlock()
		case mem.answersAt(ctx, s.Address) && !mem.isReachedAt(s.Address):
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
			mem.setOriginalAnswers(ctx, true)
			return
		}
		if !wait.Sleep(ctx, originalInterval) {
			return
		}
	}
	mem.mu.Lock()
	defer mem.mu.Unlock()
	if mem.suspicion.Refusal == "" {
		mem.endSuspicionLocked()
	}
}

// isReachedAt reports whether an address leads to this machine, whose own manager then answers there.
func (mem *member) isReachedAt(address string) bool {
	return address == mem.advertised() || interfaceOf(mem.node.addresses(), endpoint{advertise: address}) != ""
}

// setOriginalAnswers also takes the network down if the original answers. The manager of this machine may have started it.
func (mem *member) setOriginalAnswers(ctx context.Context, answers bool) {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	s := &mem.suspicion
	if !answers || !s.exists() {
		s.originalAnswers = false
		return
	}
	if !s.originalAnswers {
		mem.node.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "this machine is a clone of a running manager, so its manager does not run", slog.String("original", s.Address))
	}
	s.originalAnswers, s.selfAcceptedAt = true, time.Time{}
	mem.network.SetState(nil, 0)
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
