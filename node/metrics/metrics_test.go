package metrics

import (
	"fmt"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/agent/workload"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fullSample returns the statistics of a manager with a value for every metric.
func fullSample() Sample {
	var d meter.DurationHistogram
	d.Observe(3 * time.Millisecond)
	var counts stats.Counters
	m := &manager.Stats{Counters: counts.Read(), Objects: stats.CountObjects(store.New().Snapshot(), time.Now())}
	m.Raft.Free, m.Raft.Status.Leading, m.Raft.Fsync = 1<<30, true, d.Read()
	m.Objects.NextExpiry, m.Objects.MissingTasks = time.Unix(2e9, 0), map[string]int{"web": 1}
	m.Objects.WithdrawnTasks = map[string]int{"web": 1}
	m.Objects.DownServices, m.Objects.LoopbackTasks = map[string]int{"web": 1}, map[string]int{"web": 1}
	m.Objects.CanaryAges = map[string]int{"web": 60}
	m.Objects.FailingAddresses = map[string]int{"192.0.2.10": 1}
	m.Objects.SickNodes = map[string]string{"dev03": "disk"}
	m.NodeFaults = []stats.NodeFault{{Node: "dev03", Code: "cloned"}}
	m.LevelObstacles = []stats.LevelObstacle{{Node: "dev03", Reason: "ufw"}}
	m.Objects.ScheduledJobs = map[string]stats.ScheduledJob{"backup": {LastSuccess: time.Unix(1e9, 0), MissedRuns: 2}}
	m.RootRotation = &controlv1.RotationView{Stragglers: []*modelv1.RootStraggler{{Name: "w1"}}}
	m.IssuerKeyAges = map[string]time.Duration{"github": time.Hour}
	return Sample{
		State: "active", NotAfter: time.Unix(2e9, 0), RenewAt: time.Unix(1e9, 0),
		Agent: &agent.Stats{}, Runtime: &containerd.Stats{}, Manager: m, Certificates: &workload.Stats{},
		Tasks:   []TaskUsage{{RunningTask: worker.RunningTask{Task: id.ID{1}, Service: "web", Slot: 3, Team: "shop"}, Usage: exec.Usage{CPU: 1500 * time.Millisecond}}},
		Network: &network.Stats{Updates: d.Read(), CommittedUpdates: d.Read(), Router: &network.RouterStats{Refused: map[string]uint64{"ended": 1}}},
		RPC: rpc.Stats{Methods: []rpc.MethodStats{{
			Method: "/skep.ca.v1.Authority/Renew", Codes: map[string]uint64{"OK": 1}, Took: d.Read(),
		}}},
	}
}

func TestMetricNamesFollowConventions(t *testing.T) {
	t.Parallel()
	problems, err := testutil.GatherAndLint(newRegistry(fullSample))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		if strings.HasPrefix(p.Metric, "skep_") {
			t.Errorf("%s: %s", p.Metric, p.Text)
		}
	}
}

func TestAllMetricsAreExported(t *testing.T) {
	t.Parallel()
	shown, err := newRegistry(fullSample).Gather()
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, f := range shown {
		names[f.GetName()] = true
	}
	quoted := regexp.MustCompile(`fqName: "(skep_[a-z_]+)"`)
	for _, f := range allMetrics {
		name := quoted.FindStringSubmatch(f.desc.String())
		if name == nil || !names[name[1]] {
			t.Errorf("metric %v is missing", f.desc)
		}
	}
}

func TestTasksHaveTheirServiceAndSlot(t *testing.T) {
	t.Parallel()
	const want = `
# HELP skep_task_cpu_seconds_total CPU time of a running task.
# TYPE skep_task_cpu_seconds_total counter
skep_task_cpu_seconds_total{service="web",slot="3",task="TASK",team="shop"} 1.5
`
	if err := testutil.GatherAndCompare(newRegistry(fullSample), strings.NewReader(strings.Replace(want, "TASK", id.ID{1}.String(), 1)), "skep_task_cpu_seconds_total"); err != nil {
		t.Error(err)
	}
}

func TestInactiveNodeOmitsMetrics(t *testing.T) {
	t.Parallel()
	shown, err := newRegistry(func() Sample { return Sample{State: "inactive"} }).Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range shown {
		for _, of := range []string{"skep_raft_", "skep_agent_", "skep_network_", "skep_cluster_", "skep_node_certificate"} {
			if strings.HasPrefix(f.GetName(), of) {
				t.Errorf("metric %s is present, want it omitted", f.GetName())
			}
		}
	}
}

func TestServerPages(t *testing.T) {
	t.Parallel()
	pages := New(Config{Sample: fullSample, Condition: func() Condition { return Condition{State: "active", Session: true} }}).handler()
	for _, tt := range []struct {
		method, path string
		code         int
	}{
		{"GET", "/metrics", 200},
		{"GET", "/healthz", 200},
		{"GET", "/readyz", 200},
		{"HEAD", "/readyz", 200},
		{"POST", "/metrics", 405},
		{"GET", "/", 404},
		{"GET", "/metrics/", 404},
		{"GET", "/debug/pprof/", 404},
	} {
		w := httptest.NewRecorder()
		pages.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), tt.method, tt.path, nil))
		if w.Code != tt.code {
			t.Errorf("%s %s = %d, want %d", tt.method, tt.path, w.Code, tt.code)
		}
	}
}

// TestTheMetricsOfTasksAreDocumented covers those that a daemon without containers does not export.
func TestTheMetricsOfTasksAreDocumented(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	families, err := newRegistry(fullSample).Gather()
	if err != nil {
		t.Fatal(err)
	}
	exported := 0
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), "skep_task_") {
			continue
		}
		exported++
		if row := fmt.Sprintf("| `%s` | %s |", f.GetName(), strings.ToLower(f.GetType().String())); !strings.Contains(string(page), row) {
			t.Errorf("docs/reference/metrics.md has no row %q", row)
		}
	}
	if listed := strings.Count(string(page), "| `skep_task_"); listed != exported || listed == 0 {
		t.Errorf("docs/reference/metrics.md lists %d metrics of tasks, the daemon exports %d", listed, exported)
	}
}
