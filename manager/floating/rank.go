package floating

import (
	"cmp"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/floatingspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxCandidates limits the nodes that watch an address on the LAN. The others only serve it.
const maxCandidates = 5

// Ranked returns copies of the addresses with their candidates among the nodes.
func Ranked(list []*modelv1.FloatingAddress, nodes iter.Seq[*modelv1.Node]) (out []*modelv1.FloatingAddress) {
	for _, a := range list {
		ranked := proto.CloneOf(a)
		ranked.Candidates = nil
		for _, n := range candidates(a, nodes) {
			ranked.Candidates = append(ranked.Candidates, n.GetId())
		}
		out = append(out, ranked)
	}
	return out
}

func candidates(a *modelv1.FloatingAddress, nodes iter.Seq[*modelv1.Node]) []*modelv1.Node {
	if a.GetUnannounced() {
		return nil
	}
	all := requirementsOf(a).eligible(nodes)
	if slices.ContainsFunc(all, floatingspec.IsPreferred) {
		all = slices.DeleteFunc(all, floatingspec.IsLastResort)
	}
	formerRank := func(n *modelv1.Node) int { return cmp.Or(floatingspec.Rank(a, n), maxCandidates+1) }
	slices.SortStableFunc(all, func(m, n *modelv1.Node) int {
		return cmp.Or(cmp.Compare(tierOf(a, m), tierOf(a, n)), cmp.Compare(formerRank(m), formerRank(n)))
	})
	if len(all) <= maxCandidates {
		return all
	}
	// A holder that restarts its daemon or has lost only the managers still serves.
	absent := slices.IndexFunc(all, func(n *modelv1.Node) bool { return tierOf(a, n) == tierAbsentHolder })
	if absent >= maxCandidates && tierOf(a, all[0]) != tierHolder {
		all[maxCandidates-1] = all[absent]
	}
	return all[:maxCandidates]
}

// A tier orders the eligible nodes. Within a tier, candidates keep their order.
type tier int

const (
	tierHolder tier = iota
	tierUp
	tierAbsentHolder // it is not up, and its last report has the address
	tierAbsent       // it can return from a power cut before the quorum does
)

func tierOf(a *modelv1.FloatingAddress, n *modelv1.Node) tier {
	reported := slices.Contains(n.GetDescription().GetFloatingAddresses(), a.GetAddress())
	switch up := floatingspec.IsUp(n); {
	case up && reported:
		return tierHolder
	case up:
		return tierUp
	case reported:
		return tierAbsentHolder
	}
	return tierAbsent
}
