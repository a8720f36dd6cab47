package machine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/release"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// This file decides, without I/O, in which order hosts restart and when one has returned.

// sortForRestart orders hosts: managers, the leader last so that there is one election, and then workers. So a worker never meets
// an older manager. For the same reason, workers are first on the way back. A manager that is unreachable is before the others,
// because they cannot restart without it.
func sortForRestart(hosts []*host, back bool) {
	rank := func(n *node) int {
		switch {
		case !inRaft(n) && back:
			return 0
		case !inRaft(n):
			return 4
		case n.GetManager().GetLeader():
			return 3
		case reachable(n):
			return 2
		}
		return 1
	}
	slices.SortStableFunc(hosts, func(a, b *host) int { return cmp.Compare(rank(a.node), rank(b.node)) })
}

// voters counts the nodes that vote in raft, and names those except n that are unreachable.
func voters(all []*node, n *node) (count int, missing []string) {
	for _, other := range all {
		if other.GetManager().GetVoter() {
			if count++; !reachable(other) && !sameNode(other, n) {
				missing = append(missing, nameOf(other))
			}
		}
	}
	return count, missing
}

// checkQuorum returns an error if the restart of n would cost a quorum that the swarm could keep. One or two voters cannot keep it.
func checkQuorum(all []*node, n *node) error {
	count, missing := voters(all, n)
	if !n.GetManager().GetVoter() || len(missing) == 0 || count-1-len(missing) > count/2 {
		return nil
	}
	return iostreams.WithHint(fmt.Errorf("the swarm would lose its quorum without %s; unreachable: %s", nameOf(n), strings.Join(missing, ", ")),
		`bring the other managers back first, or demote them: "ctl node demote NODE"`)
}

// notReady returns why a node is not at work, or "".
func notReady(n *node, raft bool) string {
	switch {
	case !ready(n):
		return "the node is " + formatter.NodeState(n.GetNode())
	case raft && !reachable(n):
		return "the leader does not reach its " + roleOf(n)
	case raft && !n.GetManager().GetVoter() && !n.GetManager().GetWitness():
		return "its manager receives the raft log"
	}
	return ""
}

// A comeback describes the node that a restart has to end with.
type comeback struct {
	// version is empty if any will do.
	version string
	// session means a new session of the agent, and boot a new boot of the host.
	session, boot bool
}

// missing returns what a node lacks since it was before, or "".
func (c comeback) missing(before, now *node) string {
	was, is := before.GetNode().GetStatus(), now.GetNode().GetStatus()
	switch {
	case c.boot && slices.Equal(was.GetBoot(), is.GetBoot()):
		return "the host has not booted yet"
	case c.session && was.GetSession() == is.GetSession():
		return "the new daemon has not reached a manager yet"
	case ready(now) && c.version != "" && versionOf(now) != c.version:
		return fmt.Sprintf("the node has the version %s, want %s", versionOf(now), c.version)
	}
	return notReady(now, inRaft(now))
}

// A workload has the number of running tasks of the services that use a node, by the id of the service.
type workload map[string]uint64

// workloadOf leaves out jobs, whose tasks end by themselves.
func workloadOf(tasks []*controlv1.TaskView, services []*controlv1.ServiceView) workload {
	used := map[string]bool{}
	for _, t := range tasks {
		used[string(t.GetTask().GetService())] = true
	}
	w := workload{}
	for _, s := range services {
		spec := s.GetService().GetSpec()
		if id := string(s.GetService().GetId()); used[id] && spec.GetReplicatedJob() == nil && spec.GetGlobalJob() == nil {
			w[id] = s.GetRunning()
		}
	}
	return w
}

// missing names a service that has fewer running tasks than before and than it should have, or returns "".
func (w workload) missing(services []*controlv1.ServiceView) string {
	for _, s := range services {
		if want := min(w[string(s.GetService().GetId())], s.GetDesired()); s.GetRunning() < want {
			return fmt.Sprintf("service %s has %d of %d tasks", s.GetService().GetSpec().GetName(), s.GetRunning(), want)
		}
	}
	return ""
}

func older(a, b string) bool {
	order, ok := release.Compare(a, b)
	return ok && order < 0
}

// checkVersions returns an error if a worker would be newer than a manager. next has the versions of the nodes that change, by id.
func checkVersions(all []*node, next map[string]string) error {
	for _, manager := range all {
		if !inRaft(manager) {
			continue
		}
		for _, worker := range all {
			ofManager, ofWorker := next[idOf(manager)], next[idOf(worker)]
			if !inRaft(worker) && ofManager+ofWorker != "" && older(cmp.Or(ofManager, versionOf(manager)), cmp.Or(ofWorker, versionOf(worker))) {
				return iostreams.WithHint(fmt.Errorf("the worker %s would have a newer version than the %s %s", nameOf(worker), roleOf(manager), nameOf(manager)),
					"name both nodes, or none for the whole swarm")
			}
		}
	}
	return nil
}

// withNewest returns the hosts that have the newest program among them. The others were not upgraded, or have gone back.
func withNewest(hosts []*host) ([]*host, error) {
	newest := ""
	for _, h := range hosts {
		switch order, ok := release.Compare(h.facts.build.Version, newest); {
		case newest == "" || order > 0:
			newest = h.facts.build.Version
		case !ok:
			return nil, iostreams.WithHint(errors.New("the hosts have different versions, and none of them is known to be the newest"), "name the nodes that go back")
		}
	}
	return slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return h.facts.build.Version != newest }), nil
}
