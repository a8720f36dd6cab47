package formatter_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAlignWideCharacters(t *testing.T) {
	t.Parallel()
	got := formatter.Align([]string{"NAME\tSTATUS\tROLE", "서울-노드-하나\tReady\t", "dev01\tDown\tmanager"})
	want := "NAME             STATUS    ROLE\n" +
		"서울-노드-하나   Ready\n" +
		"dev01            Down      manager\n"
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("table differs (-want +got):\n%s", diff)
	}
}

func TestCut(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		in    string
		width int
		want  string
	}{{"short", 5, "short"}, {"longer", 5, "long…"}, {"한국어", 5, "한국…"}, {"한국어", 4, "한…"}, {"", 3, ""}} {
		if got := formatter.Cut(tt.in, tt.width); got != tt.want || formatter.Width(got) > tt.width {
			t.Errorf("Cut(%q, %d) = %q, want %q", tt.in, tt.width, got, tt.want)
		}
	}
}

func TestCutMiddle(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		in    string
		width int
		want  string
	}{
		{"web.1", 5, "web.1"}, {"checkout-frontend.12", 12, "checko…nd.12"}, {"한국어서울.1", 8, "한국….1"}, {"abc", 1, "…"}, {"abc", 2, "a…"},
	} {
		if got := formatter.CutMiddle(tt.in, tt.width); got != tt.want || formatter.Width(got) > tt.width {
			t.Errorf("CutMiddle(%q, %d) = %q, want %q", tt.in, tt.width, got, tt.want)
		}
	}
}

// TestTableFitsTerminal prints random tables on terminals of random width.
func TestTableFitsTerminal(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var table formatter.Table
		fields := rapid.IntRange(1, 8).Draw(t, "columns")
		for i := range fields {
			name := fmt.Sprintf("F%d", i)
			table.Columns = append(table.Columns, formatter.Column{Field: name, Header: rapid.StringMatching(`[A-Z]{1,9}`).Draw(t, "header")})
			table.Default = append(table.Default, formatter.Cell{
				Text: "{{." + name + "}}", MinWidth: rapid.IntRange(0, 12).Draw(t, "least"),
				Middle: rapid.Bool().Draw(t, "middle"), DropOrder: rapid.IntRange(0, fields).Draw(t, "gives"),
			})
		}
		var rows []formatter.Row
		for range rapid.IntRange(0, 5).Draw(t, "rows") {
			row := formatter.Row{}
			for _, c := range table.Columns {
				row[c.Field] = rapid.StringMatching(`[a-z.한 \t\n]{0,30}`).Draw(t, "cell")
			}
			rows = append(rows, row)
		}
		width := rapid.IntRange(1, 120).Draw(t, "width")
		var b strings.Builder
		if err := table.Print(&b, formatter.Options{Width: width}, rows); err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(b.String()) {
			if got := formatter.Width(strings.TrimRight(line, "\n")); got > width {
				t.Fatalf("a line of %d cells on a terminal of %d:\n%s", got, width, b.String())
			}
		}
	})
}

func TestPublishedPortsAreJoinedToRanges(t *testing.T) {
	t.Parallel()
	udp := modelv1.PortProtocol_PORT_PROTOCOL_UDP
	for _, tt := range []struct {
		ports []*modelv1.PublishedPort
		want  string
	}{
		{nil, ""},
		{[]*modelv1.PublishedPort{{Published: 8080, Target: 80}}, "*:8080->80/tcp"},
		{[]*modelv1.PublishedPort{{Published: 81, Target: 91}, {Published: 80, Target: 90}, {Published: 82, Target: 92}}, "*:80-82->90-92/tcp"},
		{[]*modelv1.PublishedPort{{Published: 80, Target: 90}, {Published: 81, Target: 90}, {Published: 82, Target: 91}}, "*:80-81->90/tcp, *:82->91/tcp"},
		{[]*modelv1.PublishedPort{{Published: 80, Target: 80}, {Published: 81, Target: 81}, {Published: 82, Target: 81}}, "*:80-81->80-81/tcp, *:82->81/tcp"},
		{[]*modelv1.PublishedPort{{Published: 53, Target: 53, Protocol: udp}, {Published: 54, Target: 54}, {Published: 56, Target: 56}}, "*:54->54/tcp, *:56->56/tcp, *:53->53/udp"},
		{[]*modelv1.PublishedPort{{Published: 80, Target: 81}, {Published: 81, Target: 80}}, "*:80->81/tcp, *:81->80/tcp"},
	} {
		if got := formatter.Ports(tt.ports); got != tt.want {
			t.Errorf("Ports(%v) = %q, want %q", tt.ports, got, tt.want)
		}
	}
}

func TestAges(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()
	for d, want := range map[time.Duration]string{
		6 * time.Second: "6 seconds ago", time.Minute: "about a minute ago", 11 * time.Minute: "11 minutes ago",
		-time.Hour: "less than a second ago", 48 * time.Hour: "2 days ago",
	} {
		if got := formatter.Ago(now-int64(d), now); got != want {
			t.Errorf("Ago(%v) = %q, want %q", d, got, want)
		}
	}
}

func TestPullProgress(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		received, total uint64
		want            string
	}{
		{0, 0, ""},
		{0, 900, "0 % of 900 B"},
		{52_000_000, 120_000_000, "43 % of 120 MB"},
		{119_999_999, 120_000_000, "99 % of 120 MB"},
		{1_400_000_000, 1_400_000_000, "100 % of 1.4 GB"},
		{5, 4, "100 % of 4 B"}, // a node can send anything
	} {
		if got := formatter.PullProgress(&modelv1.PullProgress{Received: tt.received, Total: tt.total}); got != tt.want {
			t.Errorf("%d of %d bytes: %q, want %q", tt.received, tt.total, got, tt.want)
		}
	}
	pulling := &controlv1.TaskView{Task: &modelv1.Task{Status: &modelv1.TaskStatus{State: taskstate.Preparing}}, Pull: &modelv1.PullProgress{Received: 1, Total: 2}}
	if got := formatter.TaskRows([]*controlv1.TaskView{pulling}, 0, formatter.TaskOptions{})[0]["CurrentState"]; got != "Preparing 50 % of 2 B" {
		t.Errorf("current state %q, want the progress of the pull", got)
	}
}

// TestNodeState checks that a node that waits for approval is shown as
// pending, whatever its state.
func TestNodeState(t *testing.T) {
	t.Parallel()
	ready := &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY}
	for want, n := range map[string]*modelv1.Node{
		"Ready":   {Status: ready, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED},
		"Pending": {Status: ready, Membership: modelv1.Membership_MEMBERSHIP_PENDING},
		"Down":    {Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN}},
		"Unknown": {},
	} {
		if got := formatter.NodeState(n); got != want {
			t.Errorf("%v is %s, want %s", n, got, want)
		}
	}
}
