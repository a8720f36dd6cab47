package clitest

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func managerAddress(node id.ID) string { return fmt.Sprintf("192.0.2.%d:2377", node[15]) }

// advertiseAddresses gives the first managers the addresses of their hosts.
func (s *Swarm) advertiseAddresses() {
	for m := range s.Snapshot().Members() {
		m = proto.CloneOf(m)
		m.Address = managerAddress(id.Of(m.GetNode()))
		s.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: m}})
	}
}

// stepMembers stands in for raft. A promoted node joins the group if it is ready and reports no PromotionFault, and a demoted node leaves it.
func (s *Swarm) stepMembers(context.Context) error {
	snap := s.Snapshot()
	members, managers := map[id.ID]*modelv1.Member{}, 0
	for m := range snap.Members() {
		members[id.Of(m.GetNode())] = m
		if m.GetKind() != modelv1.MemberKind_MEMBER_KIND_WITNESS {
			managers++
		}
	}
	for n := range snap.Nodes() {
		node, isWitness := id.Of(n.GetId()), n.GetSpec().GetWitness()
		m, isWanted, votes := members[node], isWitness || n.GetSpec().GetRole() == modelv1.Role_ROLE_MANAGER, !isWitness || managers%2 == 0
		canJoin := isReady(snap, node) && n.GetDescription().GetPromotionFault() == ""
		var op logv1.Operation
		switch {
		case m != nil && !isWanted:
			op.Op = &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindMember, Key: store.MemberKey(m.GetRaftId())}}
		case isWanted && canJoin && (m == nil || isWitness && m.GetVoter() != votes):
			m = &modelv1.Member{RaftId: uint64(node[15]), Node: n.GetId(), Address: managerAddress(node), Voter: votes, FeatureLevel: n.GetDescription().GetFeatureLevel()}
			if isWitness {
				m.Kind = modelv1.MemberKind_MEMBER_KIND_WITNESS
			}
			op.Op = &logv1.Operation_PutMember{PutMember: m}
		default:
			continue
		}
		n = proto.CloneOf(n)
		n.Role = n.GetSpec().GetRole()
		return s.Raft.Do(&op, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}}) // one change at a time, as in raft
	}
	return nil
}
