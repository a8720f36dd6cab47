package released

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/agent/workload"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/rpc"
	skepmanager "github.com/skep-project/skep/manager"
	"github.com/skep-project/skep/manager/stats"
	"github.com/skep-project/skep/node/metrics"
)

// TestReleasedMetricsExist reads /metrics of a manager that has a value for every metric, and compares it
// with output/metrics.tsv: name, type and labels. The first release has only the names.
func TestReleasedMetricsExist(t *testing.T) {
	eachRelease(t, func(r release) {
		page := scrape(r.T, metrics.Config{Sample: r.sample(), Condition: func() metrics.Condition { return metrics.Condition{} }, Log: slog.New(slog.DiscardHandler)})
		today := parseMetrics(page)
		rows := r.table(3, "output", "metrics.tsv")
		if len(rows) < 100 {
			r.Errorf("metrics.tsv has %d names, want at least 100", len(rows))
		}
		varies := r.varying()["metrics.tsv"]
		for _, row := range rows {
			if row[0] == "metric" || varies[row[0]] {
				continue
			}
			now, ok := today[row[0]]
			if !ok {
				r.Errorf("metric %s is missing", row[0])
				continue
			}
			if row[1] != "" && now.kind != row[1] {
				r.Errorf("metric %s is a %s, was a %s", row[0], now.kind, row[1])
			}
			for _, label := range strings.FieldsFunc(row[2], func(c rune) bool { return c == ',' || c == ' ' }) {
				if !now.labels[label] {
					r.Errorf("metric %s lacks the label %s", row[0], label)
				}
			}
		}
	})
}

// A metric has a type and labels. The samples of a summary or histogram count as metrics too.
type metric struct {
	kind   string
	labels map[string]bool
}

// parseMetrics returns the metrics of a page by name.
func parseMetrics(page string) map[string]metric {
	out := map[string]metric{}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\S+) (\S+)$`).FindAllStringSubmatch(page, -1) {
		out[m[1]] = metric{m[2], map[string]bool{}}
	}
	suffixes := regexp.MustCompile(`_(bucket|sum|count)$`)
	for _, m := range regexp.MustCompile(`(?m)^([a-z_]+)(\{.*\})?`).FindAllStringSubmatch(page, -1) {
		family := m[1]
		if _, ok := out[family]; !ok {
			out[family] = metric{"", map[string]bool{}}
			family = suffixes.ReplaceAllString(family, "")
		}
		for _, label := range regexp.MustCompile(`[{,]([a-z_]+)="`).FindAllStringSubmatch(m[2], -1) {
			for _, name := range []string{m[1], family} {
				if known, ok := out[name]; ok {
					known.labels[label[1]] = true
				}
			}
		}
	}
	return out
}

// sample returns a function that returns a manager's sample.
func (r release) sample() func() metrics.Sample {
	r.Helper()
	var took meter.DurationHistogram
	took.Observe(3 * time.Millisecond)
	var counts stats.Counters
	snap := r.state()
	m := &skepmanager.Stats{Counters: counts.Read(), Objects: stats.CountObjects(snap, snap.LogTime())}
	m.NodeFaults = stats.NodeFaults(snap, snap.LogTime(), group{}.Reachability)
	m.Raft.Free, m.Raft.Status.Leading, m.Raft.Fsync = 1<<30, true, took.Read()
	return func() metrics.Sample {
		return metrics.Sample{
			State: "active", NotAfter: snap.LogTime(), RenewAt: snap.LogTime(),
			Agent: &agent.Stats{}, Runtime: &containerd.Stats{}, Manager: m, Certificates: &workload.Stats{},
			Network: &network.Stats{Updates: took.Read(), CommittedUpdates: took.Read(), Router: &network.RouterStats{Refused: map[string]uint64{"ended": 1}}},
			RPC:     rpc.Stats{Methods: []rpc.MethodStats{{Method: "/skep.ca.v1.Authority/Renew", Codes: map[string]uint64{"OK": 1}, Took: took.Read()}}},
		}
	}
}

// scrape serves the metrics and returns the page /metrics.
func scrape(t *testing.T, c metrics.Config) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- metrics.New(c).Serve(ctx, l) }()
	defer func() {
		stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	resp, err := http.Get("http://" + l.Addr().String() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("GET /metrics: %s, %v", resp.Status, err)
	}
	return string(page)
}
