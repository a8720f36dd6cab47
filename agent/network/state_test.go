package network

import (
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestTasksOfAHostThatShutsDownAreTheLastResort(t *testing.T) {
	t.Parallel()
	s := newSwarm("10.99.0.11", "10.99.0.12")
	web := s.network("web", "10.0.1.0/24")
	api := s.service("api", web, "10.0.1.10")
	leaving, other := s.task(1, api, web, "10.0.1.11"), s.task(2, api, web, "10.0.1.12")
	leaving.Stopping = true
	expect := func(when string, want ...string) {
		t.Helper()
		var got []string
		for _, a := range parse(t, s.stateOf(2)).backends(membership{id.ID(api.GetId()), id.ID(web.GetId())}) {
			got = append(got, a.String())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: new connections go to %v, want %v", when, got, want)
		}
	}
	expect("with another ready task", "10.0.1.12")
	other.Ready = false
	expect("while the other one starts", "10.0.1.11")
	leaving.Ready = false
	expect("when the container has ended")
}

func TestAStateParsedFromChangesEqualsOneParsedFromAllMessages(t *testing.T) {
	ids := make([]id.ID, 60)
	for i := range ids {
		ids[i] = id.New()
	}
	fromChanges := 0
	rapid.Check(t, func(t *rapid.T) {
		in := drawState(t, ids)
		last, err := parseNextState(in, nil, false)
		if err != nil {
			t.Fatal(err)
		}
		for range rapid.IntRange(1, 6).Draw(t, "changes") {
			in = drawChange(t, in)
			for i, x := range in.GetTasks() {
				if x.GetReady() && rapid.IntRange(0, 3).Draw(t, "host shuts down") == 0 {
					in.Tasks[i] = proto.CloneOf(x)
					in.Tasks[i].Stopping = true
				}
			}
			if rapid.Bool().Draw(t, "sorted") { // as a session sends them
				slices.SortFunc(in.GetTasks(), func(a, b *dispatchv1.NetworkTask) int { return slices.Compare(a.GetTask(), b.GetTask()) })
			}
			if n := len(in.GetTasks()); n > 0 && rapid.IntRange(0, 9).Draw(t, "id occurs twice") == 0 {
				in.Tasks = append(in.Tasks, proto.CloneOf(in.GetTasks()[0]))
			}
			if parsesChanges(last, in) {
				fromChanges++
			}
			next, err := parseNextState(in, last, false)
			if err != nil {
				t.Fatal(err)
			}
			want, err := parseNextState(in, nil, false)
			if err != nil {
				t.Fatal(err)
			}
			if !reflect.DeepEqual(next, want) {
				t.Fatalf("from changes: %+v\nfrom all messages: %+v", next, want)
			}
			last = next
		}
	})
	if fromChanges == 0 {
		t.Error("no state was parsed from changes")
	}
}

// parsesChanges reports whether only the changed messages of the next state need to be parsed.
func parsesChanges(last *state, next *dispatchv1.NetworkState) bool {
	return last.parseChanges(next) != nil
}
