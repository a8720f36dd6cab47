package control

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/manager/keys/compromise"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The functions in this file return the part of a record that every user may see. They
// list the visible fields, so a new field stays hidden until it is added here. The result
// shares its values with the record.

// publicNode returns the visible part of a node record. It hides the hash of the join
// token and the names of users.
func publicNode(n *modelv1.Node) *modelv1.Node {
	out := &modelv1.Node{
		Meta: n.GetMeta(), Id: n.GetId(), Spec: n.GetSpec(), Role: n.GetRole(), Membership: n.GetMembership(),
		Description: withoutInventory(n.GetDescription()), Status: n.GetStatus(), Current: n.GetCurrent(), Previous: n.GetPrevious(),
		JoinedFrom: n.GetJoinedFrom(), EnrolmentKey: n.GetEnrolmentKey(), RoleReason: n.GetRoleReason(),
		Revoked: n.GetRevoked(), RevokedAt: n.GetRevokedAt(), Number: n.GetNumber(), GoneAfter: n.GetGoneAfter(), LeaveBy: n.GetLeaveBy(),
		LeaveForced: n.GetLeaveForced(),
	}
	if w := n.GetWait(); w != nil {
		out.Wait = &modelv1.RenewalWait{Key: w.GetKey(), From: w.GetFrom(), AskedAt: w.GetAskedAt(), Reason: w.GetReason(), Verdict: w.GetVerdict()}
	}
	return out
}

// withoutInventory hides the images and unpinned volumes of a node, because a team could learn about other teams. They can also be many.
func withoutInventory(d *modelv1.NodeDescription) *modelv1.NodeDescription {
	if d.GetImages() == nil && d.GetUnpinnedVolumes() == nil {
		return d
	}
	d = proto.CloneOf(d)
	d.Images, d.UnpinnedVolumes = nil, nil
	return d
}

// publicCluster returns the cluster without keys, tokens and names of users.
func publicCluster(c *modelv1.Cluster) *modelv1.Cluster {
	if c == nil {
		return nil
	}
	out := &modelv1.Cluster{
		Meta: c.GetMeta(), Id: c.GetId(), History: c.GetHistory(), Spec: c.GetSpec(), Root: publicRoot(c.GetRoot()),
		FeatureLevel: c.GetFeatureLevel(), PreviousUntil: c.GetPreviousUntil(), TokensRotatedAt: c.GetTokensRotatedAt(), HistoryAt: c.GetHistoryAt(),
		UnlockNumber: c.GetUnlockNumber(), DataKey: c.GetDataKey(), KeyHolders: c.GetKeyHolders(), Fips: c.GetFips(), Backups: c.GetBackups(),
		ImageTrust: c.GetImageTrust(), ChecksAddresses: c.GetChecksAddresses(), ServiceCa: serviceca.Public(c.GetServiceCa()),
		FloatingAddresses: c.GetFloatingAddresses(),
	}
	if condemnation := c.GetCondemnation(); condemnation != nil {
		out.Condemnation = &modelv1.Condemnation{
			Id: condemnation.GetId(), Nodes: compromise.WithoutExposure(condemnation.GetNodes()), Step: condemnation.GetStep(), StartedAt: condemnation.GetStartedAt(), StepAt: condemnation.GetStepAt(),
			Deadline: condemnation.GetDeadline(), OnStraggler: condemnation.GetOnStraggler(), DataKey: condemnation.GetDataKey(), Roots: condemnation.GetRoots(),
			Rotation: condemnation.GetRotation(), Relocked: condemnation.GetRelocked(),
		}
	}
	if x := c.GetCondemned(); x != nil {
		out.Condemned = &modelv1.CondemnationEnd{
			Id: x.GetId(), Nodes: compromise.WithoutExposure(x.GetNodes()), StartedAt: x.GetStartedAt(), EndedAt: x.GetEndedAt(),
			LeftBehind: x.GetLeftBehind(), Relocked: x.GetRelocked(), RootKept: x.GetRootKept(), ExposedCas: x.GetExposedCas(),
		}
	}
	return out
}

// publicRoot hides the stragglers, because they include users. GetRoot returns them to
// callers who may list users.
func publicRoot(r *modelv1.RootCA) *modelv1.RootCA {
	if r == nil {
		return nil
	}
	out := &modelv1.RootCA{
		Certificates: r.GetCertificates(), Via: r.GetVia(), Former: r.GetFormer(), Trust: r.GetTrust(), Given: r.GetGiven(),
		External: publicExternal(r.GetExternal()), ExternalHealth: r.GetExternalHealth(),
	}
	if x := r.GetRotation(); x != nil {
		out.Rotation = &modelv1.RootRotation{
			Id: x.GetId(), Phase: x.GetPhase(), From: publicRootKey(x.GetFrom()), To: publicRootKey(x.GetTo()), Cross: x.GetCross(),
			Dropped: x.GetDropped(), StartedAt: x.GetStartedAt(), PhaseAt: x.GetPhaseAt(), Deadline: x.GetDeadline(),
			OnStraggler: x.GetOnStraggler(), Spread: x.GetSpread(), WaitsForLogins: x.GetWaitsForLogins(), KeepsUsers: x.GetKeepsUsers(),
		}
	}
	if x := r.GetLast(); x != nil {
		out.Last = &modelv1.RootRotationEnd{
			Id: x.GetId(), Outcome: x.GetOutcome(), StartedAt: x.GetStartedAt(), EndedAt: x.GetEndedAt(), LeftBehind: x.GetLeftBehind(),
			Nodes: x.GetNodes(), Trusting: x.GetTrusting(), Renewed: x.GetRenewed(), Users: x.GetUsers(), UsersRenewed: x.GetUsersRenewed(),
		}
	}
	return out
}

func publicRootKey(k *modelv1.RootKey) *modelv1.RootKey {
	if k == nil {
		return nil
	}
	return &modelv1.RootKey{Certificate: k.GetCertificate(), Via: k.GetVia(), Given: k.GetGiven(), External: publicExternal(k.GetExternal())}
}

func publicExternal(cas []*modelv1.ExternalCA) []*modelv1.ExternalCA {
	out := make([]*modelv1.ExternalCA, 0, len(cas))
	for _, at := range cas {
		out = append(out, &modelv1.ExternalCA{Url: at.GetUrl(), Trust: at.GetTrust(), Label: at.GetLabel()})
	}
	return out
}
