package datapath

import (
	"maps"
	"slices"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// minWitnesses is the number of peers that must report a node as silent before it is unreachable.
	minWitnesses = 2
	// stuckAfter is the time after which the tasks of an unreachable node are replaced. With the time that agents and the leader
	// need for their verdicts, this is about a minute after the fault began, as for other unhealthy nodes.
	stuckAfter = 35 * time.Second
	// maxLostPeers limits the lost peers of a node. Further pairs are not stored or probed as neighbors.
	maxLostPeers = 8
)

// Judge returns the fault of each member in the same order, nil for a member without one. now is the log time.
func Judge(members []Member, now time.Time) []*modelv1.DataPathFault {
	g := graphOf(members)
	majority := g.majority()
	trusted := majority
	if len(majority) == 0 {
		trusted = withoutVerdict(members)
	}
	faults := make([]*modelv1.DataPathFault, len(members))
	for i, m := range members {
		v := g.votesOn(i, trusted)
		faults[i] = judgeNode(m, evidence{
			lost:     len(majority) > 0 && !majority[i] && v.convict(),
			repaired: v.answering > 0 && !v.convict() || len(members) == 1,
			silent:   g.votesOn(i, nil).silent,
		}, now)
	}
	addLostPeers(members, g, faults, now)
	return faults
}

// withoutVerdict returns the indexes of the members that are not unreachable.
func withoutVerdict(members []Member) map[int]bool {
	found := make(map[int]bool, len(members))
	for i, m := range members {
		if !m.Fault.GetUnreachable() {
			found[i] = true
		}
	}
	return found
}

// evidence is what the reports of its peers say about a member.
type evidence struct {
	// lost is true if the majority has lost the member.
	lost bool
	// repaired is true if the majority reaches the member. Without a majority, the members that are not unreachable decide, so nodes
	// that are cut off together cannot end each other's verdict. The last member has nobody left to reach, and counts as repaired.
	repaired bool
	// silent counts all peers that it does not answer.
	silent int
}

// judgeNode returns the fault of a member that is unreachable, or nil.
func judgeNode(m Member, e evidence, now time.Time) *modelv1.DataPathFault {
	was := m.Fault.GetUnreachable()
	if !m.Connected {
		if was {
			return m.Fault
		}
		return nil
	}
	cause := m.Report.GetFault()
	proven := cause != "" || e.lost
	if !proven && (!was || e.repaired) {
		return nil
	}
	fault := &modelv1.DataPathFault{Unreachable: true, Since: now.UnixNano(), Cause: cause, PassingMtu: passingMTU(m)}
	if !was {
		return fault
	}
	fault.Since = m.Fault.GetSince()
	if cause == "" && m.hasJustStarted() {
		fault.Cause = m.Fault.GetCause()
	}
	switch {
	case proven:
		fault.Stuck = m.Fault.GetStuck() || now.Sub(time.Unix(0, fault.GetSince())) >= stuckAfter
	case e.silent < minWitnesses: // reports are missing; otherwise the outage has become a general one
		fault.Stuck = m.Fault.GetStuck()
	}
	return fault
}

// hasJustStarted reports whether the daemon of a member has no results of its probes yet.
func (m Member) hasJustStarted() bool {
	return len(m.Report.GetAnswering())+len(m.Report.GetSilent()) == 0
}

// passingMTU returns the size of the packets that pass the paths of a member which lose larger ones, or 0.
func passingMTU(m Member) uint32 {
	if m.hasJustStarted() {
		return m.Fault.GetPassingMtu()
	}
	return m.Report.GetPassingMtu()
}

// addLostPeers adds the broken pairs to faults. It leaves out those that an unreachable node explains.
func addLostPeers(members []Member, g *graph, faults []*modelv1.DataPathFault, now time.Time) {
	pairs := slices.DeleteFunc(storedPairs(members), func(p pair) bool { return g.links[p].works() })
	for _, p := range slices.SortedFunc(maps.Keys(g.links), comparePairs) {
		if g.links[p].isBroken() {
			pairs = append(pairs, p)
		}
	}
	lost := make([][]int, len(members))
	accepts := func(i int) bool { return !faults[i].GetUnreachable() && len(lost[i]) < maxLostPeers }
	for _, p := range pairs {
		if accepts(p.low) && accepts(p.high) && !slices.Contains(lost[p.low], p.high) {
			lost[p.low], lost[p.high] = append(lost[p.low], p.high), append(lost[p.high], p.low)
		}
	}
	for i, peers := range lost {
		if len(peers) == 0 {
			continue
		}
		faults[i] = &modelv1.DataPathFault{Since: now.UnixNano(), PassingMtu: passingMTU(members[i])}
		if old := members[i].Fault; old != nil {
			faults[i].Since = old.GetSince()
		}
		slices.Sort(peers)
		for _, peer := range peers {
			faults[i].LostPeers = append(faults[i].LostPeers, &modelv1.DataPathFault_Peer{Node: members[peer].ID.Bytes(), Hostname: members[peer].Name})
		}
	}
}
