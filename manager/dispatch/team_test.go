package dispatch

import (
	"log/slog"
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAssignmentsFollowTheTeamAndHaveOnlyWhatTheNodeNeeds(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 2, 0)
	c.Must(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: &modelv1.Revision{Service: clustertest.ID(51).Bytes(), Number: 1,
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME}}}},
	}}}, clustertest.CreateTask(101, 50, 1), clustertest.CreateTask(102, 51, 1))
	node := clustertest.ID(1)
	watch, w := (&Server{cfg: Config{Store: c.Store}}).watchNode(node, node), newAssignedWork(node, &templates{})
	defer watch.Close()
	w.complete(c.Snapshot())
	check := func(when string, want ...*modelv1.TeamSpec) {
		t.Helper()
		changes, _ := watch.Take()
		got := w.diff(c.Snapshot(), changes).GetPut()
		if !slices.EqualFunc(got, want, func(a *dispatchv1.Assignment, team *modelv1.TeamSpec) bool { return proto.Equal(a.GetTeam(), team) }) {
			t.Errorf("%s: assignments %v, want those with the teams %v", when, got, want)
		}
	}
	check("without a team")
	const tmpfs = "volume=device=tmpfs type=tmpfs"
	c.PutTeam(80, "service0", tmpfs)
	check("a task without volumes", &modelv1.TeamSpec{Name: "service0"})
	c.PutTeam(81, "service1", "port=443", tmpfs)
	check("a task with a volume", &modelv1.TeamSpec{Name: "service1", Stacks: []string{"service1"}, Allow: []string{tmpfs}})
	c.PutTeam(81, "service1", tmpfs)
	check("a change that concerns no node")
	c.Must(clustertest.Delete(store.KindTeam, 81))
	check("the removal of a team", nil)
}

func TestEachFieldOfADescriptionIsStoredWhenTheSwarmReachesItsLevel(t *testing.T) {
	t.Parallel()
	r := newReplica(t)
	agg := newAggregator(Config{Store: r.Store, Commit: r.commit, Raft: &fakeRaft{self: true}, Log: slog.New(slog.DiscardHandler)})
	reported := sanitizeDescription(&modelv1.NodeDescription{
		Addresses: []string{"fd99::1%x", "127.0.0.1", "}"}, KeptPorts: []string{"65535/udp"},
		Subnets: []string{"192.0.2.1/24", "::/0", "}"}, FloatingAddresses: []string{"FD99::7", "}"},
		HostProblems: []*modelv1.HostProblem{{Check: "fips\x1b"}}, InputFirewall: "ufw", UnlockKeySave: &modelv1.UnlockKeySave{Number: 1, Fault: "no TPM"},
		UnpinnedVolumes: map[string]string{"data": "x"},
	})
	check := func(level uint32, d *modelv1.NodeDescription, want ...string) {
		got := slices.Concat(d.GetAddresses(), d.GetKeptPorts(), d.GetSubnets(), d.GetFloatingAddresses())
		for _, p := range d.GetHostProblems() {
			got = append(got, p.GetCheck())
		}
		if name := d.GetInputFirewall(); name != "" {
			got = append(got, name)
		}
		if fault := d.GetUnlockKeySave().GetFault(); fault != "" {
			got = append(got, fault)
		}
		got = slices.AppendSeq(got, maps.Keys(d.GetUnpinnedVolumes()))
		if !slices.Equal(got, want) {
			t.Errorf("at level %d, the leader writes %q, want %q", level, got, want)
		}
	}
	raise := func(level uint32, want ...string) {
		r.do(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: level}}})
		agg.applySettings(r.Snapshot())
		check(level, agg.descriptions[nodeN(1)], want...)
	}
	atFloor := []string{"fd99::1", "65535/udp", "192.0.2.0/24", "fd99::7", "fips?", "ufw", "no TPM"}
	check(featurelevel.Floor, agg.storable(r.Snapshot(), nodeN(1), reported), atFloor...)
	raise(featurelevel.Seventh, append(atFloor, "data")...)
}
