package schedule

import "slices"

// unreachableFilter keeps tasks that need other nodes off a node that those do not reach, unless the data of the task is there.
var unreachableFilter = &filter{
	cause: Unreachable,
	refuses: func(s *nodeLoad, g *Group) bool {
		return s.Unreachable && g.NeedsDataPath && !g.AllowsUnreachable && !slices.Contains(g.Preferred, s.ID)
	},
	words: fixed("is unreachable for other nodes", "are unreachable for other nodes"),
}

// Avoids reports whether the group prefers other nodes to n, because its tasks need other nodes and n is in a broken pair.
func (g *Group) Avoids(n *Node) bool { return g.NeedsDataPath && n.InBrokenPair }
