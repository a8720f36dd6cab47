package store

// Counts is the number of objects of each kind in a state.
type Counts struct {
	Nodes, Members, Services, Revisions, Tasks, Claims, Answered, Deployments int
}

// Counts counts the objects in constant time.
func (s *Snapshot) Counts() Counts {
	return Counts{
		Nodes: s.state.nodes.len(), Members: s.state.members.len(), Services: s.state.services.len(),
		Revisions: s.state.revisions.len(), Tasks: s.state.tasks.len(), Claims: s.state.claims.len(),
		Answered: s.state.answered.len(), Deployments: s.state.deployments.len(),
	}
}
