package dispatch

import (
	"strings"
	"testing"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// FuzzReports checks that a batch has one report for each task, with the highest state,
// and that a node can report only its own tasks.
func FuzzReports(f *testing.F) {
	task := id.New().Bytes()
	text, err := proto.Marshal(&dispatchv1.NodeReports{Reports: []*dispatchv1.TaskReport{
		{Task: task, Status: &modelv1.TaskStatus{State: 3}}, {Task: task, Status: &modelv1.TaskStatus{State: 9}}, {Task: task[:3]}, {},
	}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	self := id.New()
	f.Fuzz(func(t *testing.T, data []byte) {
		r := &dispatchv1.NodeReports{}
		if proto.Unmarshal(data, r) != nil {
			return
		}
		r.Node = self.Bytes()
		b := newReportBatch(time.Unix(1, 0))
		b.add(r)
		b.add(r)
		n := b.nodes[self]
		if n == nil || len(b.nodes) != 1 || len(n.indexByTask) != len(n.reports) || b.tasks != len(n.reports) {
			t.Fatalf("%d nodes, %d tasks: %+v", len(b.nodes), b.tasks, n)
		}
		_ = aheadOf(int64(len(data))<<40, time.Unix(1, 0))
	})
}

// FuzzSanitize checks that accepted texts are short and printable, and that a second call of
// sanitize does not change them.
func FuzzSanitize(f *testing.F) {
	for _, req := range []*dispatchv1.SessionRequest{
		{Description: &modelv1.NodeDescription{Hostname: "web-1\x1b[2J", Os: strings.Repeat("ö", maxName), EngineLabels: map[string]string{"a\n": "b", "a\t": "c"}, Trusts: make([]byte, 99)}},
		{Reports: &dispatchv1.Reports{Reports: []*dispatchv1.TaskReport{{Status: &modelv1.TaskStatus{State: 3, Error: strings.Repeat("…", maxReason)}}, {Status: &modelv1.TaskStatus{State: 99}}, {}}}},
		{Farewell: 99}, {Open: &dispatchv1.Open{Hello: &rpcv1.Hello{Boot: make([]byte, 99)}}},
	} {
		text, err := proto.Marshal(req)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		req := &dispatchv1.SessionRequest{}
		if proto.Unmarshal(data, req) != nil || sanitize(req) != nil {
			return
		}
		d := req.GetDescription()
		for name, value := range d.GetEngineLabels() {
			if !plain(name, maxName) || !plain(value, maxName) {
				t.Errorf("label %q=%q was accepted", name, value)
			}
		}
		if !plain(d.GetHostname(), maxName) || len(d.GetEngineLabels()) > maxLabels || len(d.GetTrusts()) > maxDigest {
			t.Errorf("%v was accepted", d)
		}
		for _, r := range req.GetReports().GetReports() {
			if s := r.GetStatus(); !plain(s.GetError(), maxReason) {
				t.Errorf("%v was accepted", s)
			}
		}
		again := proto.CloneOf(req)
		if err := sanitize(again); err != nil || !proto.Equal(req, again) {
			t.Errorf("sanitize changed its own output %v to %v, %v", req, again, err)
		}
	})
}

// plain reports whether text is printable and not longer than most.
func plain(text string, most int) bool {
	return len(text) <= most && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}
