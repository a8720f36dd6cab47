package membership

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Run applies the node records to the raft group while this manager leads. It makes
// learners voters, and removes members that are to be workers or that have been dead for
// longer than the settings allow. It returns when ctx ends.
func (s *Server) Run(ctx context.Context) error {
	w := s.cfg.Store.Watch(store.Key{Kind: logv1.Kind_KIND_NODE}, store.Key{Kind: logv1.Kind_KIND_MEMBER})
	defer w.Close()
	t := time.NewTicker(checkInterval)
	defer t.Stop()
	leave, err := s.lockChange(ctx)
	if err != nil {
		return nil
	}
	s.unreachableFor, s.witness = unreachableTicks{}, chosenWitness{} // a new leader counts from zero
	leave()
	for {
		w.Take() // the changes do not matter: each round checks the whole group
		looks := t.C
		if settled := s.round(ctx); settled && s.singleMember() {
			looks = nil // a single manager has no peers to watch; the record of the next one wakes the loop
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.C():
		case <-looks:
			s.countUnreachable(ctx)
		}
	}
}

// singleMember reports whether the records have at most one member.
func (s *Server) singleMember() bool {
	members := 0
	for range s.cfg.Store.Snapshot().Members() {
		if members++; members > 1 {
			return false
		}
	}
	return true
}

// round makes at most one change; the next round makes the next one. It reports whether
// no member needs a change.
func (s *Server) round(ctx context.Context) (settled bool) {
	leave, err := s.lockChange(ctx)
	if err != nil {
		return false
	}
	defer leave()
	plan := s.currentPlan()
	settled = true
	for listed := range plan.snap.Members() {
		m := plan.snap.Member(listed.GetRaftId())
		if m == nil {
			continue
		}
		do := plan.next(m)
		if do == nil {
			continue
		}
		settled = false
		limited, stop := context.WithTimeout(ctx, changeTimeout)
		err := do(s, limited, m)
		stop()
		s.logResult(ctx, m, err)
		if err == nil {
			return false
		}
		plan = s.currentPlan() // a failure can take long, and an operator can change roles in that time
	}
	s.removeDead(ctx, plan.snap)
	s.chooseWitness(ctx, plan.snap, plan)
	return settled
}

func (s *Server) currentPlan() groupPlan {
	snap := s.cfg.Store.Snapshot()
	_, learners := s.cfg.Group.Members()
	return newGroupPlan(snap, learners)
}

// A change is a method that changes one member.
type change func(s *Server, ctx context.Context, m *modelv1.Member) error

// logResult logs the result of a change. It logs a repeated error only once.
func (s *Server) logResult(ctx context.Context, m *modelv1.Member, err error) {
	if ctx.Err() != nil {
		return
	}
	if err == nil {
		delete(s.refused, m.GetRaftId())
		return
	}
	if s.refused[m.GetRaftId()] != err.Error() {
		s.refused[m.GetRaftId()] = err.Error()
		level := slog.LevelWarn
		if errdefs.IsUnavailable(err) {
			level = slog.LevelDebug // temporary: the learner is catching up, or leadership is being transferred
		}
		s.cfg.Log.LogAttrs(ctx, level, "membership change failed, will retry",
			slog.String("member", fmt.Sprintf("%x", m.GetRaftId())), slog.Any("err", err))
	}
}

// promote makes a learner a voter, and its node a manager unless it is the witness.
func (s *Server) promote(ctx context.Context, m *modelv1.Member) error {
	voter := proto.CloneOf(m)
	voter.Voter = true
	ops := []*logv1.Operation{putMember(voter)}
	if !store.IsWitness(m) {
		ops = append(ops, putRole(m.GetNode(), modelv1.Role_ROLE_MANAGER))
	}
	tx, err := encode(s.initiator(ctx), ops...)
	if err != nil {
		return err
	}
	if err := s.cfg.Group.Promote(ctx, m.GetRaftId(), tx); err != nil {
		return fmt.Errorf("promote the learner at %s: %w", m.GetAddress(), err)
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "member became a voter", slog.String("addr", m.GetAddress()), slog.Bool("witness", store.IsWitness(m)))
	return nil
}

// remove removes a member from the group and makes its node a worker. If the member is
// this leader, it first transfers leadership, and the new leader removes it.
func (s *Server) remove(ctx context.Context, m *modelv1.Member) error { return s.removeFor(ctx, m, "") }

// removeFor is remove with the reason of removeMember.
func (s *Server) removeFor(ctx context.Context, m *modelv1.Member, reason string) error {
	if err := s.checkQuorum(m.GetRaftId(), m.GetVoter()); err != nil {
		return err
	}
	if m.GetRaftId() == s.cfg.Group.Self() {
		if s.otherVoterUnproven(m) { // the next leader would not know that, and would remove this member at once
			return errUnprovenVoter
		}
		if err := s.cfg.Group.TransferLeadership(ctx, "it is being demoted"); err != nil {
			return fmt.Errorf("transfer leadership before leaving the raft group: %w", err)
		}
		return rpc.Errorf(errdefs.ErrUnavailable, "leadership was transferred; the new leader makes the change")
	}
	if err := s.removeMember(ctx, m, reason); err != nil {
		return err
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "member removed", slog.String("addr", m.GetAddress()), slog.Bool("witness", store.IsWitness(m)))
	return nil
}

var errUnprovenVoter = rpc.Errorf(errdefs.ErrUnavailable, "the newest voter has not been in contact for 2 s without a gap")

// otherVoterUnproven reports whether the removal of a member must wait because another voter is unproven.
func (s *Server) otherVoterUnproven(m *modelv1.Member) bool {
	voters, _ := s.cfg.Group.Members()
	return m.GetVoter() && slices.ContainsFunc(voters, func(v Voter) bool { return v.Unproven && v.RaftID != m.GetRaftId() })
}

// removeOnRequest removes a member whose own node asks for it. While another voter is unproven, it waits up to changeTimeout.
// A round never waits for an unproven voter, because an operator can change the role of the node again in that time.
func (s *Server) removeOnRequest(ctx context.Context, m *modelv1.Member, reason string) error {
	ctx, stop := context.WithTimeout(ctx, changeTimeout)
	defer stop()
	for s.otherVoterUnproven(m) {
		if !wait.Sleep(ctx, checkInterval) {
			return errUnprovenVoter
		}
	}
	return s.removeFor(ctx, m, reason)
}

// removeMember removes a member from the group and makes its node a worker in one entry.
// reason is set if no operator has demoted the node, and then ends its desired role too.
func (s *Server) removeMember(ctx context.Context, m *modelv1.Member, reason string) error {
	role := putRole(m.GetNode(), modelv1.Role_ROLE_WORKER)
	role.GetNodeRole().Reason = reason
	tx, err := encode(s.initiator(ctx), &logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{
		Kind: logv1.Kind_KIND_MEMBER, Key: binary.BigEndian.AppendUint64(nil, m.GetRaftId()),
	}}}, role)
	if err != nil {
		return err
	}
	if err := s.cfg.Group.Remove(ctx, m.GetRaftId(), tx); err != nil {
		return fmt.Errorf("remove the member at %s: %w", m.GetAddress(), err)
	}
	return nil
}

// CanLose returns nil if the group keeps its quorum without the node's vote. Otherwise
// the error has the numbers.
func (s *Server) CanLose(node id.ID) error {
	m := s.cfg.Store.Snapshot().MemberByNode(node)
	if m == nil {
		return nil
	}
	return s.checkQuorum(m.GetRaftId(), m.GetVoter())
}

// checkQuorum returns an error if the recently active voters would not be a quorum after the
// removal of a member. The error has the kind Unavailable while a new leader does not know it yet.
func (s *Server) checkQuorum(raftID uint64, voter bool) error {
	if !voter {
		return nil
	}
	voters, _ := s.cfg.Group.Members()
	remain, active, unjudged, managers := 0, 0, 0, 0
	for _, v := range voters {
		if v.RaftID == raftID {
			continue
		}
		remain++
		if !v.Witness {
			managers++
		}
		switch {
		case v.Active:
			active++
		case v.Unjudged:
			unjudged++
		}
	}
	switch {
	case managers == 0:
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "it is the last manager of the swarm")
	case active < remain/2+1 && active+unjudged >= remain/2+1:
		return rpc.Errorf(errdefs.ErrUnavailable, "the leader was just elected or is reconnecting, and does not know yet which managers respond")
	case active < remain/2+1:
		what := "managers"
		if managers < remain {
			what = "voters"
		}
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "of the %d %s that would remain, %d can be reached and %d are needed for a quorum",
			remain, what, active, remain/2+1)
	}
	return nil
}
