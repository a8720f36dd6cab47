package swarm

import (
	"bytes"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/store/storetest"
	backupv1 "github.com/skep-project/skep/proto/skep/backup/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAVerifiedBackupShowsTheModesOfItsServices(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	err := preview(&out, backup.Preview{Manifest: &backupv1.Manifest{}, Services: []backup.ServiceView{
		{Name: "web", Spec: &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{}}}, Replicas: 3, Running: 2},
		{Name: "once", Spec: &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{}}}, Replicas: 3},
		{Name: "each", Spec: &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}}, Running: 1},
	}})
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{"web replicated 2/3", "once replicated job 0/3", "each global job 1"} {
		if !strings.Contains(lines, want) {
			t.Errorf("got %s\nwant %q", out.String(), want)
		}
	}
}

func TestABackupDoesNotCountTheWitnessAsAManager(t *testing.T) {
	t.Parallel()
	s, _, log := storetest.New()
	for i, kind := range []modelv1.MemberKind{modelv1.MemberKind_MEMBER_KIND_UNSPECIFIED, modelv1.MemberKind_MEMBER_KIND_FULL, modelv1.MemberKind_MEMBER_KIND_WITNESS} {
		node := id.New().Bytes()
		if err := log.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: node}}},
			&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: uint64(i + 1), Node: node, Kind: kind}}}); err != nil {
			t.Fatal(err)
		}
	}
	got := contents(&backup.Image{Store: s, Manifest: &backupv1.Manifest{Counts: &backupv1.Counts{Nodes: 3, Members: 3}}})
	if want := "3 nodes (2 managers)"; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
