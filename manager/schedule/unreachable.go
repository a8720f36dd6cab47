package schedule

import "slices"

// unreachableFilter keeps tasks that need other nodes off a node that those do not reach, unless the data of the task is there.
var unreachableFilter = &filter{
	cause: Unreachable,
	refuses: func(s *nodeLoad, g *Group) bool {
		return s.Unreachable && g.NeedsDataPath && !g.AllowsUnreachable && s.ID != g.DataNode && !slices.Contains(g.Preferred, s.ID)
	},
	words: fixed("is unreachable for other nodes", "are unreachable for other nodes"),
}
