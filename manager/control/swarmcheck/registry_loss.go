package swarmcheck

import (
	"fmt"

	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
)

// registryLoss finds the services that run on one node, and whose image no other suitable node has reported. It skips those
// that no other node could run at all, because nodeLoss reports them.
func registryLoss(snap *store.Snapshot) (found weaknesses) {
	for _, s := range reconcile.Spares(snap) {
		if s.Home.IsZero() || s.Obstacle == reconcile.SpareNoNode || isReady(snap.Node(s.Holder)) {
			continue
		}
		why, commands := missingSpare(snap, s)
		detail := fmt.Sprintf("runs only on %s, and %s", display.NodeName(snap.Node(s.Home)), why)
		found = append(found, weakness(snap.Service(s.Service).GetSpec().GetName(), detail, commands...)...)
	}
	return found
}

// missingSpare returns why no ready node has a spare image, and the commands that help.
func missingSpare(snap *store.Snapshot, s reconcile.Spare) (why string, commands []string) {
	const noCopy = "no other node that could run it has the image"
	switch {
	case !s.Holder.IsZero():
		return fmt.Sprintf("%s, which has the image, is not connected", display.NodeName(snap.Node(s.Holder))), []string{"ctl node ls"}
	case s.Obstacle == reconcile.SpareLoaded:
		return noCopy + ", which was loaded from an archive", []string{"ctl image load --node " + display.NodeRef(snap.Node(s.Candidates[0])) + " FILE"}
	case s.Obstacle == reconcile.SpareUntrusted:
		return noCopy + ", which the rules for images do not trust", []string{"ctl image trust check"}
	case s.Obstacle == reconcile.SparesOff:
		return noCopy, []string{"ctl swarm update --spare-images on"}
	case s.Obstacle == reconcile.SpareUnreported:
		return "the nodes have not reported their images", []string{"ctl node ls"}
	case s.Obstacle == reconcile.SpareUnsettled:
		return noCopy + " yet; a task is starting", nil
	}
	if last := s.Pulls[len(s.Pulls)-1]; last.Fault == nil {
		return display.NodeName(snap.Node(last.Node)) + " has not pulled the spare image yet", nil
	}
	for _, p := range s.Pulls {
		if !p.Fault.GetNoRoom() {
			return fmt.Sprintf("%s cannot pull the spare image: %s", display.NodeName(snap.Node(p.Node)), p.Fault.GetReason()), nil
		}
	}
	first := s.Pulls[0]
	return fmt.Sprintf("%s has %s; free disk space there", display.NodeName(snap.Node(first.Node)), first.Fault.GetReason()),
		[]string{"ctl node inspect " + display.NodeRef(snap.Node(first.Node))}
}
