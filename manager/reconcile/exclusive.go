package reconcile

// awaitsLeases reports whether an exclusive service gets no new containers yet, because unknown ones may run since
// before the swarm was restored, or on a node that was removed. The end of that is a change of the cluster object.
func (sp *servicePlanner) awaitsLeases() bool {
	return sp.service.GetSpec().GetExclusive() && sp.snap.Cluster().GetFormerLeases()
}

// placeLater returns the reason why tasks get no node yet.
func placeLater(_ uint64, requests []placementRequest, o *outcome) []placement {
	o.unplaced = true
	places := make([]placement, len(requests))
	for i := range places {
		places[i].reason = "waits until the containers of exclusive services have surely ended that the swarm does not know, since it was restored or a compromised node was removed"
	}
	return places
}
