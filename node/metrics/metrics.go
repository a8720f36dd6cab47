// Package metrics serves the metrics and health checks of a node over HTTP.
//
// It owns the names, labels and units of the metrics, the pages and their address. Other
// packages count their events with internal/meter and report their errors. The server
// reads both through two functions, only when a client sends a request.
//
// Invariants: only the metrics of the node's own running tasks have labels with a value for each
// task. No metric contains a token, key or environment variable. A request causes no disk or
// network access.
// docs/reference/metrics.md lists every metric.
package metrics

import (
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/skep-project/skep/agent"
	"github.com/skep-project/skep/agent/containerd"
	"github.com/skep-project/skep/agent/network"
	"github.com/skep-project/skep/agent/workload"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	"github.com/skep-project/skep/manager"
)

// Sample is a snapshot of a node's statistics. A part that does not run is nil, for
// example the manager on a worker.
type Sample struct {
	// State is the node's state as "ctl info" shows it: inactive, pending, active, error
	// or locked.
	State string
	// NotAfter is the expiry of the node's certificate, and RenewAt the time of its next
	// renewal. Both are zero without a certificate.
	NotAfter, RenewAt time.Time
	RPC               rpc.Stats
	Agent             *agent.Stats
	Runtime           *containerd.Stats
	Tasks             []TaskUsage
	Certificates      *workload.Stats
	Network           *network.Stats
	Manager           *manager.Stats
}

// newRegistry returns a registry that calls look at each scrape.
func newRegistry(look func() Sample) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collector{look},
	)
	return r
}

// collector implements prometheus.Collector.
type collector struct{ sample func() Sample }

// Describe sends the descriptions of all metrics.
func (c collector) Describe(out chan<- *prometheus.Desc) {
	for _, f := range allMetrics {
		out <- f.desc
	}
}

// Collect sends the current values.
func (c collector) Collect(out chan<- prometheus.Metric) {
	facts := c.sample()
	for _, f := range allMetrics {
		f.collect(&facts, out)
	}
}

// metric is a metric with the function that reads it.
type metric struct {
	desc    *prometheus.Desc
	collect func(*Sample, chan<- prometheus.Metric)
}

// allMetrics lists all metrics.
var allMetrics = join(nodeMetrics, rpcMetrics, agentMetrics, taskMetrics, networkMetrics, raftMetrics, clusterMetrics, managerMetrics)

func join(lists ...[]metric) []metric {
	var out []metric
	for _, l := range lists {
		out = append(out, l...)
	}
	return out
}

// emit emits one value with the values of its labels.
type emit func(value float64, labels ...string)

// values returns a metric with labels; read emits its values.
func values(kind prometheus.ValueType, name, help string, labels []string, read func(*Sample, emit)) metric {
	desc := prometheus.NewDesc("skep_"+name, help, labels, nil)
	return metric{desc, func(s *Sample, out chan<- prometheus.Metric) {
		read(s, func(value float64, with ...string) {
			out <- prometheus.MustNewConstMetric(desc, kind, value, with...)
		})
	}}
}

func gauge(name, help string, read func(*Sample, emit)) metric {
	return values(prometheus.GaugeValue, name, help, nil, read)
}

func counter(name, help string, read func(*Sample, emit)) metric {
	return values(prometheus.CounterValue, name, help, nil, read)
}

// histogram returns a histogram without labels. read returns nil if there is no value
// now.
func histogram(name, help string, read func(*Sample) *meter.Histogram) metric {
	desc := prometheus.NewDesc("skep_"+name, help, nil, nil)
	return metric{desc, func(s *Sample, out chan<- prometheus.Metric) {
		if h := read(s); h != nil {
			out <- prometheus.MustNewConstHistogram(desc, h.Count, h.Sum, h.Buckets)
		}
	}}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// unixSeconds returns t in Unix seconds.
func unixSeconds(t time.Time) float64 { return float64(t.UnixNano()) / float64(time.Second) }

// states are the label values of skep_node_state.
var states = []string{"inactive", "pending", "active", "error", "locked"}

var nodeMetrics = []metric{
	values(prometheus.GaugeValue, "build_info", "Version of the daemon; always 1.", []string{"version", "goversion"}, func(_ *Sample, send emit) {
		send(1, version.Version, runtime.Version())
	}),
	values(prometheus.GaugeValue, "node_state", "1 for the state the node is in.", []string{"state"}, func(f *Sample, send emit) {
		for _, s := range states {
			send(boolValue(s == f.State), s)
		}
	}),
	gauge("node_is_manager", "1 while the manager side runs.", func(f *Sample, send emit) { send(boolValue(f.Manager != nil)) }),
	gauge("node_certificate_expiry_timestamp_seconds", "Expiry of the node's certificate.", func(f *Sample, send emit) {
		if !f.NotAfter.IsZero() {
			send(unixSeconds(f.NotAfter))
		}
	}),
	gauge("node_certificate_renewal_timestamp_seconds", "Time of the node's next certificate renewal.", func(f *Sample, send emit) {
		if !f.RenewAt.IsZero() {
			send(unixSeconds(f.RenewAt))
		}
	}),
}
