package stack

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/stack/stackspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyADeploymentWithANewTemplateAsksForCanaries(t *testing.T) {
	t.Parallel()
	image := func(name string) func(stackspec.Service) {
		return func(s stackspec.Service) { s.Template.Container.Image = name }
	}
	for name, tt := range map[string]struct {
		change func(stackspec.Service)
		// has is the number of canaries that wait, and want that of the request. The file has 2.
		has, want uint64
		shown     bool
	}{
		"unchanged":                     {change: image("nginx")},
		"repeated with a higher number": {change: image("nginx"), has: 1},
		"scaled":                        {change: func(s stackspec.Service) { s.Spec.GetReplicated().Replicas = 9 }, has: 1},
		"a new image":                   {change: image("new"), want: 2, shown: true},
		"after a wider promotion":       {change: image("new"), has: 3, want: 3, shown: true},
		"the old file":                  {change: image("old"), has: 2, want: 2},
		"another secret":                {change: func(s stackspec.Service) { s.Template.Secrets = []*modelv1.FileReference{{Name: "key2"}} }, want: 2, shown: true},
	} {
		old, s := stored(t, wanted()), wanted()
		if svc := old.GetService(); tt.has > 0 {
			svc.Previous, svc.Current, svc.Target, svc.Canaries = 1, 1, 2, tt.has
			svc.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, WaitsSince: 1}
			old.PreviousTemplate = proto.CloneOf(old.GetTemplate())
			old.PreviousTemplate.Container.Image = "old:latest"
		}
		s.Canaries = 2
		tt.change(s)
		u, err := (&deployment{source: source{Stack: &stackspec.Stack{}}}).newUpdate(old, s)
		if shown := strings.Contains(fmt.Sprint(u.differences), "promotion"); err != nil || u.request.GetCanaries() != tt.want || shown != tt.shown {
			t.Errorf("%s: got %d canaries, %v, error %v; want %d, shown %v", name, u.request.GetCanaries(), u.differences, err, tt.want, tt.shown)
		}
	}
}
