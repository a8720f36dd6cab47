package deployments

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

const everyKey = "../../../cli/stack/testdata/every_key.yml"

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

func TestEachRowOfKeylessKeepsItsField(t *testing.T) {
	t.Parallel()
	empty := func() definition {
		policies := &modelv1.ServiceSpec{Update: &modelv1.UpdateConfig{}, Rollback: &modelv1.UpdateConfig{}, Restart: &modelv1.RestartPolicy{}}
		return definition{policies, &modelv1.TaskTemplate{}}
	}
	for _, row := range keyless {
		if row.keep == nil || strings.Contains(row.field, ".mounts.") { // fieldAt enters no list
			continue
		}
		next, stored := empty(), empty()
		m, f := fieldAt(stored, row.field)
		want := sampleValue(t, m, f)
		m.Set(f, want)
		keepKeyless(next, stored)
		if m, f = fieldAt(next, row.field); !m.Get(f).Equal(want) {
			t.Errorf("%s: got %v, want %v", row.field, m.Get(f), want)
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
