package teams_test

import (
	"testing"

	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	reservesLittle = "template {reservations {memory_bytes: 8388608}}"
	onSecondNode   = `template {placement {constraints: "node.hostname==dev02"}}`
)

func (w *world) letAllNodesVote() {
	for n := byte(2); n <= 3; n++ {
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: uint64(n), Node: swarmtest.Num(n).Bytes(), Voter: true}}})
	}
}

func TestNodeLossNamesTheServicesThatDoNotRecover(t *testing.T) {
	t.Parallel()
	const global, withData = "spec {global {}}", `template {container {mounts {type: MOUNT_TYPE_VOLUME source: "db" target: "/db"}}}`
	for name, c := range map[string]struct {
		settings []string
		want     string
	}{
		"room":          {[]string{replicas(3)}, ""},
		"exclusive":     {[]string{"spec {exclusive: true}"}, ""},
		"one per node":  {[]string{replicas(3), "template {placement {max_replicas_per_node: 1}}"}, ""},
		"global":        {[]string{global}, ""},
		"job":           {[]string{"spec {replicated_job {completions: 1}}", onSecondNode}, ""},
		"global on one": {[]string{global, onSecondNode}, "web: without dev02, 0 of 1 tasks run []"},
		"constraint":    {[]string{replicas(1), onSecondNode}, "web: without dev02, 0 of 1 tasks run: no suitable node among 3 (1 is down, 2 do not satisfy node.hostname==dev02) []"},
		"no room": {[]string{replicas(3), "template {reservations {memory_bytes: 5000000000}}"},
			"web: without dev01 or dev02 or dev03, 2 of 3 tasks run: no suitable node among 3 (1 is down, 2 have less than 4.657GiB of memory free) []"},
		"pinned data": {[]string{onSecondNode, `template {container {mounts {type: MOUNT_TYPE_VOLUME source: "db" target: "/db" volume_options {key: "pin" value: "true"}}}}`},
			"web: without dev02, 0 of 1 tasks run: volume db is on dev02 []"},
		"local data": {[]string{replicas(3), withData}, "web: without dev01, 2 of 3 tasks run: volume db is on dev01 []"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.letAllNodesVote()
				w.must(w.service(w.Server, "web", append([]string{reservesLittle}, c.settings...)...))
				w.run()
				w.wantWeaknesses("node-loss", c.want)
			})
		})
	}
}

func TestNodeLossCountsOnlyTheManagersThatAreUp(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.letAllNodesVote()
		w.MarkDown(3, 1)
		w.must(w.service(w.Server, "web", replicas(2)))
		w.must(w.service(w.Server, "db", replicas(1), reservesLittle, "spec {exclusive: true}"))
		w.run()
		const quorum = "without it, the managers have no quorum and replace no task [ctl node ls]"
		w.wantWeaknesses("node-loss", "db: without dev01 or dev02, no task runs: an exclusive service needs a quorum [] dev01: "+quorum+" dev02: "+quorum+
			" swarm: 2 of 3 tasks reserve no memory, so the other nodes can have less room than it seems [ctl service update --reserve-memory SIZE SERVICE]"+
			" web: without dev01 or dev02, 1 of 2 tasks run: the managers have no quorum []")
	})
}

func TestAnOlderClientGetsNoAdvisoryCheck(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	resp, err := w.CheckSwarm(w.Ctx(), &controlv1.CheckSwarmRequest{})
	w.must(resp, err)
	for _, c := range resp.GetChecks() {
		if name := c.GetName(); name == "node-loss" || name == "volume-backups" {
			t.Errorf("got the check %s without a request", name)
		}
	}
}

func TestNodeLossCountsNoTaskOfANodeThatIsLostAlready(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.service(w.Server, "web", reservesLittle, "spec {global {}}", `template {placement {constraints: "node.hostname!=dev01"}}`))
		w.run()
		w.MarkDown(3, 1)
		w.wantWeaknesses("node-loss", "web: without dev02, 0 of 1 tasks run []")
	})
}
