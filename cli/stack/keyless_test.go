package stack

import (
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/cli/stack/composefile"
	"github.com/skep-project/skep/cli/stack/stackspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const everyKey = "testdata/every_key.yml"

func TestEachFieldOfAServiceHasAKeyOrIsListedAsKeyless(t *testing.T) {
	t.Parallel()
	set, listed := map[string]bool{}, map[string]bool{}
	for _, s := range servicesWithEveryKey(t) {
		addSetFields(set, "spec", s.Spec.ProtoReflect())
		addSetFields(set, "template", s.Template.ProtoReflect())
	}
	for _, row := range keyless {
		listed[row.field] = true
		if (row.keep == nil) == (row.why == "") {
			t.Errorf("%s: want either keep or why", row.field)
		}
	}
	var check func(at string, m protoreflect.MessageDescriptor)
	check = func(at string, m protoreflect.MessageDescriptor) {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			switch path := at + "." + string(f.Name()); {
			case listed[path] && !set[path]:
				delete(listed, path)
			case !set[path]:
				t.Errorf("a deployment resets %s: add a row to keyless, or its key to %s", path, everyKey)
			case f.Message() != nil && !f.IsMap():
				check(path, f.Message())
			}
		}
	}
	check("spec", new(modelv1.ServiceSpec).ProtoReflect().Descriptor())
	check("template", new(modelv1.TaskTemplate).ProtoReflect().Descriptor())
	for path := range listed {
		t.Errorf("keyless lists %s, which has a key or does not exist", path)
	}
}

func TestAnUnchangedStackChangesNoService(t *testing.T) {
	t.Parallel()
	for _, s := range servicesWithEveryKey(t) {
		if s.Template.GetContainer().GetCsiNode() == "" { // a node plugin has the network of its host
			s.Networks = wanted().Networks
		}
		u, err := (&deployment{}).newUpdate(stored(t, s), s)
		if err != nil || len(u.differences) > 0 || u.request.GetTemplate() != nil {
			t.Errorf("%s: got the differences %v and the template %v, %v; want none", s.Spec.GetName(), u.differences, u.request.GetTemplate(), err)
		}
	}
}

func TestADeploymentKeepsKeylessFields(t *testing.T) {
	t.Parallel()
	for _, row := range keyless {
		if row.keep == nil || strings.Contains(row.field, ".mounts.") { // fieldAt enters no list
			continue
		}
		t.Run(row.field, func(t *testing.T) {
			s := wanted()
			old := stored(t, s)
			m, f := fieldAt(definition{old.GetService().GetSpec(), old.GetTemplate()}, row.field)
			if !m.Has(f) {
				m.Set(f, sampleValue(t, m, f))
			}
			want := m.Get(f)

			u, err := (&deployment{}).newUpdate(old, s)
			if err != nil || len(u.differences) > 0 || u.request.GetTemplate() != nil {
				t.Errorf("unchanged file: got the differences %v and the template %v, %v; want none", u.differences, u.request.GetTemplate(), err)
			}

			s.Spec.Labels["changed"], s.Template.Container.Tty = "yes", true
			if u, err = (&deployment{}).newUpdate(old, s); err != nil {
				t.Fatal(err)
			}
			if m, f = fieldAt(definition{u.request.GetSpec(), u.request.GetTemplate()}, row.field); !m.Has(f) || !m.Get(f).Equal(want) {
				t.Errorf("changed file: got %v, want %v", m.Get(f), want)
			}
		})
	}
}

func TestADeploymentKeepsTheSnapshotOfAMount(t *testing.T) {
	t.Parallel()
	s := wanted()
	s.Spec = &modelv1.ServiceSpec{Name: s.Spec.GetName(), Labels: s.Spec.GetLabels(), Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}}
	s.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data", ReadOnly: true}}
	old := stored(t, s)
	old.Template.Container.Mounts[0].VolumeSnapshot = &modelv1.VolumeSnapshot{Method: modelv1.VolumeSnapshot_METHOD_FREEZE}
	s.Template.Container.Tty = true
	if u, err := (&deployment{}).newUpdate(old, s); err != nil || u.request.GetTemplate().GetContainer().GetMounts()[0].GetVolumeSnapshot() == nil {
		t.Errorf("got the template %v, %v; want it with the snapshot", u.request.GetTemplate(), err)
	}
}

func TestADeploymentKeepsAServiceExclusive(t *testing.T) {
	t.Parallel()
	s := wanted()
	old := stored(t, s)
	old.Service.Spec.Exclusive = true
	s.Spec.Labels["changed"] = "yes"
	if u, err := (&deployment{}).newUpdate(old, s); err != nil || !u.request.GetSpec().GetExclusive() {
		t.Errorf("got the spec %v, %v; want an exclusive one", u.request.GetSpec(), err)
	}
}

func TestAFileCannotChangeWhetherAServiceIsExclusive(t *testing.T) {
	t.Parallel()
	for _, is := range []bool{false, true} {
		s := wanted()
		old := stored(t, s).GetService().GetSpec()
		old.Exclusive, s.Spec.Exclusive, s.NotExclusive = is, !is, is
		if err := checkSpecChange(old, s); err == nil || !strings.Contains(err.Error(), "cannot become exclusive or cease") {
			t.Errorf("from %v to %v: got %v, want a refusal", is, !is, err)
		}
	}
}

func servicesWithEveryKey(t *testing.T) []stackspec.Service {
	t.Helper()
	read := func(path string, _ int) ([]byte, error) { return os.ReadFile(path) }
	file, err := composefile.Read(composefile.Options{Paths: []string{everyKey}, ReadText: read})
	if err != nil {
		t.Fatal(err)
	}
	project, err := file.Project(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	stack := stackspec.Translate(project, stackspec.Options{Stack: "shop", LookupEnv: file.LookupEnv})
	if len(stack.Faults) > 0 {
		t.Fatal(stack.Faults)
	}
	return stack.Services
}

// addSetFields adds the paths of the fields that are set in m, at any depth. The items of a list share its path.
func addSetFields(set map[string]bool, at string, m protoreflect.Message) {
	for f, v := range m.Range {
		path := at + "." + string(f.Name())
		set[path] = true
		switch {
		case f.Message() == nil || f.IsMap():
		case f.IsList():
			for i := range v.List().Len() {
				addSetFields(set, path, v.List().Get(i).Message())
			}
		default:
			addSetFields(set, path, v.Message())
		}
	}
}

// fieldAt returns the field with a path, and the message that contains it. The path must not lead through a list.
func fieldAt(d definition, path string) (protoreflect.Message, protoreflect.FieldDescriptor) {
	steps := strings.Split(path, ".")
	m := d.spec.ProtoReflect()
	if steps[0] == "template" {
		m = d.template.ProtoReflect()
	}
	f := m.Descriptor().Fields().ByTextName(steps[1])
	for _, name := range steps[2:] {
		m = m.Mutable(f).Message()
		f = m.Descriptor().Fields().ByTextName(name)
	}
	return m, f
}

// sampleValue returns a value other than the default for the field f of m.
func sampleValue(t *testing.T, m protoreflect.Message, f protoreflect.FieldDescriptor) protoreflect.Value {
	t.Helper()
	v := m.NewField(f)
	switch v.Interface().(type) {
	case bool:
		return protoreflect.ValueOfBool(true)
	case int64:
		return protoreflect.ValueOfInt64(int64(time.Hour))
	case uint64:
		return protoreflect.ValueOfUint64(1)
	case protoreflect.Message:
	default:
		t.Fatalf("add a case for %T to sampleValue", v.Interface())
	}
	return v
}
