package dispatch

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/parts"
	"github.com/skep-project/skep/manager/dispatch/netstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// divideResponse returns the messages that carry resp, because its assignments may be too
// large for one. The first message has all other fields.
func divideResponse(resp *dispatchv1.SessionResponse) []*dispatchv1.SessionResponse {
	set := resp.GetAssignments()
	if set == nil {
		return []*dispatchv1.SessionResponse{resp}
	}
	divided := divideAssignments(set)
	out := make([]*dispatchv1.SessionResponse, len(divided))
	for i, a := range divided {
		out[i] = &dispatchv1.SessionResponse{}
		if i == 0 {
			out[i] = resp
		}
		out[i].Assignments = a
		if set.GetComplete() && i < len(divided)-1 {
			out[i].Assignments, out[i].AssignmentsPart = nil, a
		}
	}
	if end := resp.GetEnd(); end != nil && len(out) > 1 { // the agent reads nothing after it
		resp.End, out[len(out)-1].End = nil, end
	}
	return out
}

// divideAssignments divides a into parts, with each template, secret, config, volume attachment and network before
// the tasks that use it. Only the last part has the flag complete and the dropped tasks and objects.
// Each part of an increment is an increment.
func divideAssignments(a *dispatchv1.Assignments) []*dispatchv1.Assignments {
	items := assignmentItems(a)
	var out []*dispatchv1.Assignments
	for from, to := range parts.Ranges(len(items), func(i int) int { return proto.Size(items[i]) }) {
		part := &dispatchv1.Assignments{History: a.GetHistory(), Index: a.GetIndex(), Confirmed: a.GetConfirmed()}
		for _, m := range items[from:to] {
			addAssignmentItem(part, m)
		}
		if part.GetNetworks() != nil {
			part.Networks.ChangedAt = a.GetNetworks().GetChangedAt()
		}
		out = append(out, part)
	}
	last := out[len(out)-1]
	last.Complete, last.Drop, last.DropObjects = a.GetComplete(), a.GetDrop(), a.GetDropObjects()
	last.Volumes = a.GetVolumes()
	return out
}

// assignmentItems returns the messages in a that can be in different parts.
func assignmentItems(a *dispatchv1.Assignments) []proto.Message {
	n := a.GetNetworks()
	out := make([]proto.Message, 0, len(a.GetTemplates())+len(a.GetFiles())+len(a.GetPut())+1+len(n.GetNetworks())+len(n.GetPeers())+len(n.GetServices())+len(n.GetTasks()))
	if a.GetVolumeAttachments() != nil {
		out = append(out, a.GetVolumeAttachments())
	}
	out = appendItems(out, a.GetTemplates())
	out = appendItems(out, a.GetFiles())
	out = appendItems(out, n.GetNetworks())
	if n.GetDataPath() != nil {
		out = append(out, n.GetDataPath())
	}
	out = appendItems(out, n.GetPeers())
	out = appendItems(out, n.GetHosts())
	out = appendItems(out, n.GetTeams())
	out = appendItems(out, n.GetServices())
	out = appendItems(out, n.GetTasks())
	return appendItems(out, a.GetPut())
}

func appendItems[M proto.Message](out []proto.Message, items []M) []proto.Message {
	for _, m := range items {
		out = append(out, m)
	}
	return out
}

// addAssignmentItem adds a message of assignmentItems to a.
func addAssignmentItem(a *dispatchv1.Assignments, m proto.Message) {
	switch m := m.(type) {
	case *dispatchv1.Template:
		a.Templates = append(a.Templates, m)
	case *dispatchv1.AssignedAttachments:
		a.VolumeAttachments = m
	case *dispatchv1.FileData:
		a.Files = append(a.Files, m)
	case *dispatchv1.Assignment:
		a.Put = append(a.Put, m)
	default:
		if a.Networks == nil {
			a.Networks = &dispatchv1.NetworkState{}
		}
		netstate.Add(a.Networks, m)
	}
}

// divideRelay returns the messages that carry req, because its liveness may be too large
// for one. The last message has the reports, so their acknowledgement covers all
// messages.
func divideRelay(req *dispatchv1.RelayRequest) []*dispatchv1.RelayRequest {
	all := req.GetLiveness()
	var out []*dispatchv1.RelayRequest
	for from, to := range parts.Ranges(len(all), func(i int) int { return proto.Size(all[i]) }) {
		part := &dispatchv1.RelayRequest{}
		if to == len(all) {
			part = req
		}
		part.Liveness = all[from:to]
		out = append(out, part)
	}
	out[0].Hello, out[0].Clock = req.GetHello(), req.GetClock()
	return out
}

// sendRelay sends req to the leader, in several messages if necessary.
func sendRelay(p relayStream, req *dispatchv1.RelayRequest) error {
	for _, part := range divideRelay(req) {
		if err := p.Send(part); err != nil {
			return err
		}
	}
	return nil
}
