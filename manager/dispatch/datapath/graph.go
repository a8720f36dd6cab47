package datapath

// votes counts the reports about a node or about the link between two nodes.
type votes struct{ answering, silent int }

// convict reports whether enough peers have lost a node, and fewer reach it.
func (v votes) convict() bool { return v.silent >= minWitnesses && v.silent > v.answering }

// works reports whether a link carries packets. A probe needs both directions, so the word of one end is enough unless the other
// end contradicts it.
func (v votes) works() bool { return v.answering > 0 && v.silent == 0 }

func (v votes) isBroken() bool { return v.silent > 0 && v.answering == 0 }

func (v votes) with(answers bool) votes {
	if answers {
		v.answering++
	} else {
		v.silent++
	}
	return v
}

// A graph has what the connected members have reported about each other. It refers to members by their index.
type graph struct {
	links map[pair]votes
	// about has, for each member, its reporters and whether it answers them.
	about []map[int]bool
}

func graphOf(members []Member) *graph {
	g := &graph{links: map[pair]votes{}, about: make([]map[int]bool, len(members))}
	connected := map[uint32]int{}
	for i, m := range members {
		if g.about[i] = map[int]bool{}; m.Connected {
			connected[m.Number] = i
		}
	}
	for _, reporter := range connected {
		add := func(numbers []uint32, answers bool) {
			for _, number := range numbers {
				if peer, counts := connected[number]; counts && peer != reporter {
					g.about[peer][reporter] = answers
				}
			}
		}
		add(members[reporter].Report.GetSilent(), false)
		add(members[reporter].Report.GetAnswering(), true)
	}
	for peer, reporters := range g.about {
		for reporter, answers := range reporters {
			p := pairOf(peer, reporter)
			g.links[p] = g.links[p].with(answers)
		}
	}
	return g
}

// votesOn counts the reports about a member. Unless among is nil, it counts only the reporters in it.
func (g *graph) votesOn(member int, among map[int]bool) (v votes) {
	for reporter, answers := range g.about[member] {
		if among == nil || among[reporter] {
			v = v.with(answers)
		}
	}
	return v
}

// majority returns the group of members that working links connect, if it has more than half of all members. Otherwise the result
// is empty, and not nil. It leaves out a member that most of its peers in that group have lost.
func (g *graph) majority() map[int]bool {
	lost := make([]bool, len(g.about))
	connected := g.largeGroup(lost)
	for i := range connected {
		lost[i] = g.votesOn(i, connected).convict()
	}
	return g.largeGroup(lost)
}

// largeGroup returns the members that working links connect without the lost ones, if they are more than half of all members.
func (g *graph) largeGroup(lost []bool) map[int]bool {
	next := make([][]int, len(g.about))
	for p, v := range g.links {
		if v.works() && !lost[p.low] && !lost[p.high] {
			next[p.low], next[p.high] = append(next[p.low], p.high), append(next[p.high], p.low)
		}
	}
	seen := make([]bool, len(g.about))
	for first := range g.about {
		group := map[int]bool{}
		for queue := []int{first}; len(queue) > 0; queue = queue[1:] {
			if i := queue[0]; !seen[i] {
				seen[i], group[i] = true, true
				queue = append(queue, next[i]...)
			}
		}
		if 2*len(group) > len(g.about) {
			return group
		}
	}
	return map[int]bool{}
}
