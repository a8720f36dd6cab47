package events_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/events"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// sinceNow returns the start of a command that shows the events from now on that exist when it runs.
func sinceNow(s *clitest.Swarm) string {
	return fmt.Sprintf("events --since @%d --until 0s ", s.Snapshot().Index())
}

func TestEventFormats(t *testing.T) {
	time.Local = time.UTC
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		command := sinceNow(s) + "--filter type=node --filter event=down "
		s.Silence(3)
		s.Observe(3, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN, LostSince: time.Now().UnixNano(), Message: "no heartbeat"})
		index, node := s.Snapshot().Index(), swarmtest.Num(3)
		for flags, want := range map[string]string{
			"": fmt.Sprintf("2026-03-01T12:00:00.000000000Z @%d node down %s (name=dev03, state.new=down, state.old=unknown): no heartbeat\n", index, node),
			"--format json": fmt.Sprintf(`{"Type":"node","Action":"down","Actor":{"ID":"%s","Attributes":{"name":"dev03","state.new":"down","state.old":"unknown"}},`+
				`"scope":"swarm","time":1772366400,"timeNano":1772366400000000000,"index":%d,"reason":"no heartbeat"}`+"\n", node, index),
			"--format '{{.Type}}={{.Action}} {{.Actor.Attributes.name}} {{.Time}} {{.Index}} {{.Status}}'": fmt.Sprintf("node=down dev03 1772366400 %d down\n", index),
		} {
			if got := s.Ctl(command + flags); got != want {
				s.Errorf("%q: got\n%swant\n%s", flags, got, want)
			}
		}
	})
}

func TestReaderResumesAfterTheLastCompleteIndex(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		command := sinceNow(s) + "--format {{.Actor.Attributes.name}}"
		s.PutVolume(1, "first", 1, false)
		complete, want := s.Snapshot().Index(), []string{"first"}
		var entry []*logv1.Operation
		for i := range 300 { // more events than fit into one message
			want = append(want, fmt.Sprint("v", i))
			v := &modelv1.Volume{Id: id.New().Bytes(), Name: fmt.Sprint("v", i), Node: swarmtest.Num(1).Bytes()}
			entry = append(entry, &logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}})
		}
		s.Do(entry...)
		clitest.OnAnswer(s, func(m *controlv1.WatchEventsResponse) error {
			if m.GetIndex() > complete && m.GetLast() && len(s.Calls()) == 1 {
				return rpc.Errorf(errdefs.ErrUnavailable, "the manager went away")
			}
			return nil
		})
		if got := strings.Fields(s.Ctl(command)); !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			s.Errorf("got %q, want each event once", got)
		}
		if asked := clitest.Requests[*controlv1.WatchEventsRequest](s); len(asked) != 2 || asked[1].GetAfter() != complete {
			s.Errorf("got the requests %v, want a second one for the events after %d", asked, complete)
		}
	})
}

func TestReaderReportsAReset(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		index := s.Snapshot().Index()
		time.AfterFunc(time.Second, func() { s.MarkDown(3, 1) })
		got := s.Ctl("events --since @9999 --until=-2s --format '{{.Type}} {{.Action}} {{.Index}}'") // an index of another history
		if want := fmt.Sprintf("swarm reset %d\nnode down %d\n", index, index+1); got != want {
			s.Errorf("got\n%swant\n%s", got, want)
		}
	})
}

func TestFlagsBecomeTheRequest(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		r := s.RunArgs("events", "--since", "10m", "--until", "2026-03-01T12:00:00Z", "--all",
			"-f", "type=node", "-f", "event=down", "-f", "node=dev02", "-f", "service=web", "-f", "label=zone=a")
		want := []*controlv1.WatchEventsRequest{{
			Since: clitest.Epoch.Add(-10 * time.Minute).UnixNano(), Until: clitest.Epoch.UnixNano(),
			Filter: &controlv1.EventFilter{Types: []string{"node"}, Actions: []string{"down"}, Nodes: []string{"dev02"}, Services: []string{"web"},
				Labels: []string{"zone=a"}, All: true},
		}}
		if diff := cmp.Diff(want, clitest.Requests[*controlv1.WatchEventsRequest](s), protocmp.Transform()); diff != "" || r.Code != 0 {
			s.Errorf("exit %d, requests differ (-want +got):\n%s%s", r.Code, diff, r.Err)
		}
	})
}

func TestInvalidFlagsSendNoRequest(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for line, says := range map[string]string{
			"--since yesterday":     "--since yesterday: want a time",
			"--since @x":            "want an index after @",
			"--until @3":            "want a time",
			"-f colour=red":         `there is no filter "colour"`,
			"-f type":               "want type=VALUE",
			"-f type=container":     "types are swarm, node, service, task, user",
			"--format {{.Nothing}":  "format:",
			"--format {{.Nothing}}": "can't evaluate field Nothing",
			"now":                   "takes no argument",
			"--timeout 0s":          "must be greater than 0",
		} {
			r := s.RunArgs(append([]string{"events"}, strings.Fields(line)...)...)
			if r.Code != 2 || !strings.Contains(r.Err, says) || len(s.Calls()) != 0 {
				s.Errorf("%s: exit %d, %q; want 2 and %q", line, r.Code, r.Err, says)
			}
		}
	})
}

func TestNoQuorumFailsAtOnce(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Isolate(true)
		s.Group.ContactErr.Store(new(rpc.RefuseNoLeader([]string{"dev02 (192.0.2.2:2377)"}, 2, 1)))
		r := s.RunArgs("events")
		if r.Code != 1 || !strings.Contains(r.Err, "unreachable managers: dev02") {
			s.Errorf("exit %d: %s", r.Code, r.Err)
		}
	})
}

func TestParsePosition(t *testing.T) {
	t.Parallel()
	now := clitest.Epoch
	for text, want := range map[string]events.Position{
		"@0":                        {Indexed: true},
		"@123":                      {Index: 123, Indexed: true},
		"90s":                       {At: now.Add(-90 * time.Second).UnixNano()},
		"-1h":                       {At: now.Add(time.Hour).UnixNano()},
		"2026-03-01":                {At: now.Add(-12 * time.Hour).UnixNano()},
		"2026-03-01T11:59":          {At: now.Add(-time.Minute).UnixNano()},
		"2026-03-01T13:00:00+01:00": {At: now.UnixNano()},
		"1772366400":                {At: now.UnixNano()},
		"1772366400.5":              {At: now.Add(time.Second / 2).UnixNano()},
		"0":                         {At: 1},
	} {
		if got, err := events.ParsePosition(text, now); err != nil || got != want {
			t.Errorf("%s: %+v, %v; want %+v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "@", "@-1", "soon", "2026-13-01", "1e300", "9999999h"} {
		if got, err := events.ParsePosition(text, now); err == nil {
			t.Errorf("%s: %+v, want an error", text, got)
		}
	}
}

// FuzzParsePosition checks that every moment the parser accepts can be requested.
func FuzzParsePosition(f *testing.F) {
	for _, s := range []string{"@1", "10m", "-10m", "2026-03-01T12:00:00Z", "1772366400.25", "@18446744073709551615", "0", "NaN", "1e9"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		m, err := events.ParsePosition(s, clitest.Epoch)
		if err == nil && !m.Indexed && m.At < 1 {
			t.Errorf("ParseMoment(%q) = %+v, want a time of at least 1 ns", s, m)
		}
	})
}
