package node

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// This file decides whether this machine may be a clone, in pure functions. clone.go observes and acts.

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
	// Unreadable is true if the file of an earlier suspicion could not be read. Address is then the address at that time, so
	// it proves nothing that this machine has it.
	Unreadable bool `json:"unreadable,omitempty"`

	// refusedNow is true if RefusedBoot is the current boot.
	refusedNow bool
	// originalAnswers is true while the manager of this node runs on another machine at Address.
	originalAnswers bool
	// selfAcceptedAt is the time at which this machine, as the only manager, has accepted itself. It is zero before that.
	selfAcceptedAt time.Time
	// withheld is the network that was not restored because of the suspicion, or nil.
	withheld *networkCopy
}

// A networkCopy is the journal's copy of the network state.
type networkCopy struct {
	state *dispatchv1.NetworkState
	index uint64
}

// cloneActions are what the node must do after a change of its suspicion.
type cloneActions struct {
	save                      bool         // write or remove suspicionFile
	restore                   *networkCopy // if not nil, bring the network up with it
	dropNetwork               bool
	warnRefused, warnOriginal bool // in the log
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

// parseSuspicion returns the suspicion in suspicionFile, given the result of reading it. A missing file means no suspicion.
// Every other failure is returned together with a suspicion, because the file exists only while there is one.
func parseSuspicion(data []byte, readErr error, advertise string) (s cloneSuspicion, err error) {
	if errors.Is(readErr, fs.ErrNotExist) {
		return cloneSuspicion{}, nil
	}
	if err = readErr; err == nil {
		err = json.Unmarshal(data, &s)
	}
	if err == nil && !s.exists() {
		err = errors.New("the file has no address")
	}
	if err != nil {
		return cloneSuspicion{Address: advertise, Unreadable: true}, err
	}
	return s, nil
}

// A cloneEvent is an observation that can change the suspicion.
type cloneEvent interface {
	change(s cloneSuspicion) (cloneSuspicion, cloneActions)
}

// after returns the suspicion that follows an event, and what the node must do.
func (s cloneSuspicion) after(e cloneEvent) (cloneSuspicion, cloneActions) {
	next, do := e.change(s)
	sameRefusal := next.Refusal == s.Refusal && bytes.Equal(next.RefusedBoot, s.RefusedBoot)
	do.save = do.save || next.Address != s.Address || !sameRefusal
	return next, do
}

// membershipStarted is the first event after the stored suspicion was read.
type membershipStarted struct {
	boot      []byte
	advertise string
	// lostAdvertised is true if the machine had the advertised address on an interface, and lacks it now.
	lostAdvertised bool
	// lacksSuspected is true if the machine lacks the address of the stored suspicion.
	lacksSuspected bool
}

func (m membershipStarted) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	switch {
	case s.Unreadable && s.Refusal == "":
		// The file stays as it is, because a later attempt may read it. But the identity is about to forget a lost address.
		return s, cloneActions{save: m.lostAdvertised}
	case s.exists() && (s.Refusal != "" || m.lacksSuspected):
		s.refusedNow = s.Refusal != "" && bytes.Equal(s.RefusedBoot, m.boot)
		return s, cloneActions{}
	case m.lostAdvertised:
		return cloneSuspicion{Address: m.advertise}, cloneActions{}
	}
	return cloneSuspicion{}, cloneActions{}
}

// journalRead offers the network from the journal. If the router exists, only the daemon has restarted, and running
// containers need their network.
type journalRead struct {
	network   *networkCopy
	hasRouter bool
}

func (j journalRead) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	if s.Refusal != "" || s.exists() && !j.hasRouter {
		s.withheld = j.network
		return s, cloneActions{}
	}
	return s, cloneActions{restore: j.network}
}

// addressReturned ends a suspicion whose only reason was that the address came late.
type addressReturned struct{ address string }

func (a addressReturned) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	if s.Address != a.address || s.Refusal != "" || s.Unreadable {
		return s, cloneActions{}
	}
	return cloneSuspicion{}, cloneActions{restore: s.withheld}
}

// sessionAccepted ends the suspicion, because a manager has given this machine a session. The only manager accepts itself even
// if it is a clone, so it first looks for the original. That can begin only when the machine has an address.
type sessionAccepted struct {
	at                time.Time
	alone, hasAddress bool
}

func (a sessionAccepted) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	if !a.alone {
		return cloneSuspicion{}, cloneActions{}
	}
	mayLook := s.exists() && a.hasAddress && !s.originalAnswers
	if mayLook && s.selfAcceptedAt.IsZero() {
		s = cloneSuspicion{Address: s.Address, Unreadable: s.Unreadable, selfAcceptedAt: a.at}
	}
	return s, cloneActions{}
}

// sessionRefused takes the network down. It is up if nothing has suggested that this machine is a clone.
type sessionRefused struct {
	reason, advertise string
	boot              []byte
}

func (r sessionRefused) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	do := cloneActions{dropNetwork: true}
	if !s.refusedNow {
		do.warnRefused = true
		s.Address, s.Refusal, s.RefusedBoot, s.refusedNow = cmp.Or(s.Address, r.advertise), r.reason, r.boot, true
	}
	return s, do
}

// originalAnswered takes the network down, because the manager of this machine may have started it.
type originalAnswered struct{}

func (originalAnswered) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	if !s.exists() {
		return s, cloneActions{}
	}
	do := cloneActions{dropNetwork: true, warnOriginal: !s.originalAnswers}
	s.originalAnswers, s.selfAcceptedAt = true, time.Time{}
	return s, do
}

// waitEnded means that the manager of this machine no longer waits for the original to go away.
type waitEnded struct{}

func (waitEnded) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	s.originalAnswers = false
	return s, cloneActions{}
}

// timePassed ends the suspicion clusterspec.CloneWait after the only manager has accepted itself.
type timePassed struct{ now time.Time }

func (t timePassed) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	if !s.selfAcceptedAt.IsZero() && t.now.Sub(s.selfAcceptedAt) >= clusterspec.CloneWait {
		s = cloneSuspicion{}
	}
	return s, cloneActions{}
}

// originalDisproved means that the supposed original was the manager of this machine. Only the managers can lift a refusal.
type originalDisproved struct{}

func (originalDisproved) change(s cloneSuspicion) (cloneSuspicion, cloneActions) {
	if s.Refusal == "" {
		s = cloneSuspicion{}
	}
	return s, cloneActions{}
}
