package support

import (
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/report"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// plant writes a secret into each text of m and of its messages, except into names and ids. It records the fields in seen.
func plant(m protoreflect.Message, seen map[string]bool) {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		seen[report.FieldName(f)] = true
		secret := protoreflect.ValueOfString("planted")
		switch {
		case slices.Contains(report.NameFields, report.FieldName(f)), slices.Contains(idFields, report.FieldName(f)):
			continue
		case slices.Contains(report.MessageFields, report.FieldName(f)):
			secret = protoreflect.ValueOfString("failed with password=planted and h0ney-planted")
		case f.Kind() == protoreflect.BytesKind:
			secret = protoreflect.ValueOfBytes([]byte("planted-16-bytes"))
		}
		switch {
		case f.IsMap() && f.MapValue().Kind() == protoreflect.StringKind && f.MapKey().Kind() == protoreflect.StringKind:
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("label.name.old").MapKey(), secret)
		case f.IsMap():
		case f.Kind() == protoreflect.MessageKind && f.IsList():
			plant(m.Mutable(f).List().AppendMutable().Message(), seen)
		case f.Kind() == protoreflect.MessageKind:
			plant(m.Mutable(f).Message(), seen)
		case f.Kind() != protoreflect.StringKind && f.Kind() != protoreflect.BytesKind:
		case f.IsList():
			m.Mutable(f).List().Append(secret)
		default:
			m.Set(f, secret)
		}
	}
}

func TestOnlyListedFieldsEnter(t *testing.T) {
	t.Parallel()
	seen, mask := map[string]bool{}, &report.Mask{}
	mask.Add("h0ney-planted")
	for _, m := range []proto.Message{
		&controlv1.GetClusterResponse{}, &controlv1.NodeView{}, &controlv1.ServiceView{}, &controlv1.TaskView{}, &modelv1.Network{},
		&controlv1.ExplainResponse{}, &controlv1.WatchEventsResponse{}, &localv1.InfoResponse{}, &controlv1.ClusterVolumeView{},
	} {
		plant(m.ProtoReflect(), seen)
		text, err := json.Marshal(listed(m.ProtoReflect(), mask.Apply))
		if err != nil || strings.Contains(string(text), "planted") || strings.Contains(string(text), "cGxhbnRl") || !strings.Contains(string(text), report.Masked) {
			t.Errorf("%T: %s, %v; want marks in place of all secrets", m, text, err)
		}
	}
	for _, name := range slices.Concat(idFields, report.NameFields, report.MessageFields) {
		if !seen[name] {
			t.Errorf("the listed field %s is in no message of the file", name)
		}
	}
}

func TestANodeCannotNameTheFilesOfItsReport(t *testing.T) {
	t.Parallel()
	parts := []*localv1.ReadReportResponse{{Name: "../../.profile", Data: []byte("x")}, {Name: report.Journal, Data: []byte("pass")}, {Name: report.Journal, Data: []byte("word=planted")}}
	b := &bundle{}
	err := b.addReport(unsafeInPath().ReplaceAllString("../a b", "_"), func() (m *localv1.ReadReportResponse, err error) {
		if len(parts) == 0 {
			return nil, io.EOF
		}
		m, parts = parts[0], parts[1:]
		return m, nil
	})
	if err != nil || len(b.files) != len(reportFiles) || b.files[0] != (file{"_._a_b/journal.txt", "password=***"}) {
		t.Errorf("got %q, %v; want the usual files, with a masked journal", b.files, err)
	}
	endless := &localv1.ReadReportResponse{Name: report.Journal, Data: make([]byte, 1<<20)}
	if err := b.addReport("n", func() (*localv1.ReadReportResponse, error) { return endless, nil }); err == nil {
		t.Error("an endless report was accepted")
	}
}

func TestTheMaskLearnsEachSettingThatDoesNotEnter(t *testing.T) {
	t.Parallel()
	for _, m := range []proto.Message{&modelv1.TaskTemplate{}, &modelv1.ServiceSpec{}, &modelv1.NodeSpec{}, &modelv1.NetworkSpec{}, &modelv1.ClusterSpec{}} {
		plant(m.ProtoReflect(), map[string]bool{})
		eachPlanted(m.ProtoReflect(), func(field string, set func(string)) {
			set("A=Honey-" + field)
			var mask report.Mask
			if mask.Learn(m); strings.Contains(mask.Apply("got Honey-"+field+" here"), "Honey") {
				t.Errorf("a message can quote %s", field)
			}
		})
	}
}

// eachPlanted calls visit for each text of m and of its messages that plant has set to "planted".
func eachPlanted(m protoreflect.Message, visit func(field string, set func(string))) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		set := func(v protoreflect.Value) { m.Set(f, v) }
		if f.IsList() {
			list := v.List()
			v, set = list.Get(0), func(v protoreflect.Value) { list.Set(0, v) }
		} else if f.IsMap() {
			entries, key := v.Map(), protoreflect.ValueOfString("label.name.old").MapKey()
			v, set = entries.Get(key), func(v protoreflect.Value) { entries.Set(key, v) }
		}
		if inner, ok := v.Interface().(protoreflect.Message); ok {
			eachPlanted(inner, visit)
		} else if v.String() == "planted" {
			visit(report.FieldName(f), func(text string) { set(protoreflect.ValueOfString(text)) })
		}
		return true
	})
}

func TestWithoutTheServicesAJournalHasNoErrorsOfTasks(t *testing.T) {
	t.Parallel()
	const journal = `level=WARN msg="a step failed" task=web.1 step=start err="exec planted: not found"
{"level":"WARN","msg":"a check failed","container":"a1","err":"exec planted"}
level=ERROR msg="listening failed" err="address in use"
`
	for _, known := range []bool{false, true} {
		b := &bundle{knowsSettings: known}
		b.addReportFiles("n", map[string][]byte{report.Journal: []byte(journal)}, nil)
		if got := b.files[0].text; strings.Contains(got, "planted") != known || !strings.Contains(got, "address in use") || !strings.Contains(got, "task=web.1") {
			t.Errorf("the settings are known: %t; got the journal %q", known, got)
		}
	}
}

func TestEventsHaveNoErrorOfATaskWhoseSettingsAreGone(t *testing.T) {
	t.Parallel()
	const ofRemoved, ofKnown, exit, waits = "exec serve planted: not found", "no such image", "task: non-zero exit (3)", "no suitable node"
	b := &bundle{knowsSettings: true, services: []*controlv1.ServiceView{{Service: &modelv1.Service{Id: []byte("web"), Target: 1}}}}
	b.learnOldErrors([]*controlv1.TaskView{{Task: &modelv1.Task{Service: []byte("web"), Revision: 1, Status: &modelv1.TaskStatus{Error: ofKnown}}}})
	b.addEventList([]*controlv1.WatchEventsResponse{{Events: []*controlv1.Event{
		{Type: "task", Action: "failed", Reason: ofRemoved},
		{Type: "task", Action: "rejected", Reason: ofKnown},
		{Type: "task", Action: "failed", Reason: exit},
		{Type: "task", Action: "pending", Reason: waits},
		{Type: "node", Action: "update", Reason: "no heartbeat"},
	}}})
	got := b.files[0].text + b.hostText(report.Journal, `task=gone.1 err="`+ofRemoved+`"`)
	for text, want := range map[string]bool{"planted": false, ofKnown: true, exit: true, waits: true, "no heartbeat": true} {
		if strings.Contains(got, text) != want {
			t.Errorf("the file has %q: %t, want %t", text, !want, want)
		}
	}
}
