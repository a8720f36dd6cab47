package servicespec

import (
	"testing"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FuzzService checks that a service and its template are either refused, or completed to
// a form that does not change if it is completed again.
func FuzzService(f *testing.F) {
	add := func(s *modelv1.ServiceSpec, t *modelv1.TaskTemplate) {
		a, err := proto.Marshal(s)
		if err != nil {
			f.Fatal(err)
		}
		b, err := proto.Marshal(t)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(a, b)
	}
	add(&modelv1.ServiceSpec{Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 2}}},
		&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine", Env: []string{"A=b"}}})
	add(&modelv1.ServiceSpec{}, &modelv1.TaskTemplate{})
	add(&modelv1.ServiceSpec{Ports: []*modelv1.PublishedPort{{Target: 80}, {Published: 53, Target: 53, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}}},
		&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}, HostPorts: []*modelv1.PublishedPort{{Published: 9100, Target: 9100}}})
	f.Fuzz(func(t *testing.T, a, b []byte) {
		spec, tpl := &modelv1.ServiceSpec{}, &modelv1.TaskTemplate{}
		if proto.Unmarshal(a, spec) != nil || proto.Unmarshal(b, tpl) != nil {
			return
		}
		spec, tpl, err := Complete(spec, tpl)
		if err != nil {
			return
		}
		again, tplAgain, err := Complete(spec, tpl)
		if err != nil || !proto.Equal(spec, again) || !proto.Equal(tpl, tplAgain) {
			t.Errorf("a completed service changed when it was completed again, or failed with %v", err)
		}
	})
}

// FuzzImage checks that the complete form of an image reference does not change again.
func FuzzImage(f *testing.F) {
	for _, ref := range []string{"alpine", "registry.example.com:5000/a/b:c", "a@sha256:" + "00", "A", "-", ""} {
		f.Add(ref)
	}
	f.Fuzz(func(t *testing.T, typed string) {
		var first findings
		full := first.image(typed)
		if len(first.List) > 0 {
			return
		}
		var second findings
		if again := second.image(full); again != full || len(second.List) > 0 {
			t.Errorf("image %q is completed to %q, and this to %q, errors %v; want no further change", typed, full, again, second)
		}
	})
}
