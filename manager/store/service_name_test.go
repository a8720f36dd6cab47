package store

import (
	"slices"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyTheTargetDecidesWhetherAServiceHasCertifiedHostnames(t *testing.T) {
	t.Parallel()
	named := &modelv1.ContainerSpec{Hostname: "db{{.Task.Slot}}"}
	certified := &modelv1.TaskTemplate{Container: named, Identity: &modelv1.ServiceIdentity{}}
	s := small(t)
	for i, c := range []struct {
		name             string
		previous, target *modelv1.TaskTemplate
	}{
		{"both", certified, certified},
		{"now", &modelv1.TaskTemplate{}, certified},
		{"no-identity", certified, &modelv1.TaskTemplate{Container: named}},
		{"no-host-name", certified, &modelv1.TaskTemplate{Identity: &modelv1.ServiceIdentity{}}},
	} {
		x := num(uint64(900 + i))
		service, first, second := opService(x, c.name), opRevision(x, 1), opRevision(x, 2)
		first.GetPutRevision().Template, second.GetPutRevision().Template = c.previous, c.target
		service.GetPutService().Target = 2
		must(t, s, service, first, second)
	}
	var got []string
	for svc := range s.Snapshot().ServicesWithCertifiedHostnames() {
		got = append(got, svc.GetSpec().GetName())
	}
	if want := []string{"both", "now"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
