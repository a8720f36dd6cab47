package metrics

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/packaging"
)

// exported returns the labels of each series that a daemon exports, with those that Prometheus adds.
func exported(t *testing.T) map[string][]string {
	t.Helper()
	families, err := newRegistry(fullSample).Gather()
	if err != nil {
		t.Fatal(err)
	}
	series := map[string][]string{"up": {"job", "instance"}}
	for _, f := range families {
		name, labels := f.GetName(), []string{"job", "instance"}
		for _, l := range f.GetMetric()[0].GetLabel() {
			labels = append(labels, l.GetName())
		}
		if f.GetMetric()[0].GetHistogram() != nil {
			name, labels = name+"_bucket", append(labels, "le")
		}
		series[name] = labels
	}
	return series
}

var (
	metricName = regexp.MustCompile(`\b(?:(?:skep|process|go)_\w+|up\b)`)
	// targetFilter matches a metric that only selects daemons, and so does not need the labels of the query.
	targetFilter = regexp.MustCompile(`and on \(job, instance\) (\w+)`)
	// labelUse matches the labels in a selector, in a grouping and in a legend.
	labelUse = regexp.MustCompile(`(\w+)(?:=|!=|=~)"|by \(([^)]*)\)|\{\{(\w+)\}\}`)
)

// unknownNames returns the metrics and labels of a query that no daemon exports.
func unknownNames(series map[string][]string, query string) (unknown []string) {
	for _, m := range targetFilter.FindAllStringSubmatch(query, -1) {
		unknown = append(unknown, unknownNames(series, m[1])...)
	}
	query = targetFilter.ReplaceAllString(query, "")
	names := metricName.FindAllString(query, -1)
	if len(names) == 0 {
		return []string{"any metric"}
	}
	for _, name := range names {
		labels, exists := series[name]
		if !exists {
			return append(unknown, name)
		}
		for _, m := range labelUse.FindAllStringSubmatch(query, -1) {
			for label := range strings.SplitSeq(m[1]+m[2]+m[3], ", ") {
				if !slices.Contains(labels, label) {
					unknown = append(unknown, name+"{"+label+"}")
				}
			}
		}
	}
	return unknown
}

func TestEveryMetricOfTheDashboardAndTheAlertsExists(t *testing.T) {
	t.Parallel()
	var dashboard struct {
		Templating struct {
			List []struct{ Type, Query string }
		}
		Panels []struct {
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal([]byte(packaging.Dashboard), &dashboard); err != nil {
		t.Fatal(err)
	}
	var queries []string
	for _, v := range dashboard.Templating.List {
		if v.Type == "query" {
			queries = append(queries, v.Query)
		}
	}
	for _, p := range dashboard.Panels {
		for _, q := range p.Targets {
			queries = append(queries, q.Expr+" "+q.LegendFormat)
		}
	}
	alerts := regexp.MustCompile(`(?m)^ +expr: .+$`).FindAllString(packaging.Alerts, -1)
	if len(queries) < 25 || len(alerts) != strings.Count(packaging.Alerts, "- alert: ") {
		t.Errorf("found %d queries of the dashboard and %d of alerts, want all", len(queries), len(alerts))
	}
	series := exported(t)
	for _, q := range append(queries, alerts...) {
		if unknown := unknownNames(series, q); len(unknown) > 0 {
			t.Errorf("%s: the daemon does not export %v", q, unknown)
		}
	}
	for _, wrong := range []string{"skep_raft_leader", `skep_cluster_nodes{status="down"}`, "sum by (node) (skep_task_processes)", "skep_raft_fsync_duration_seconds"} {
		if len(unknownNames(series, wrong)) == 0 {
			t.Errorf("the check accepts %s", wrong)
		}
	}
}

func TestTheAlertsNameOnlyFaultsThatExist(t *testing.T) {
	t.Parallel()
	matchers := regexp.MustCompile(`\bcode[=!~]+"([^"]+)"`).FindAllStringSubmatch(packaging.Alerts, -1)
	if len(matchers) == 0 {
		t.Fatal("no alert names a code")
	}
	for _, m := range matchers {
		for code := range strings.SplitSeq(m[1], "|") {
			if !slices.ContainsFunc(nodefault.Rows(), func(r *nodefault.Row) bool { return string(r.Code) == code }) {
				t.Errorf("an alert names the fault %q, which does not exist", code)
			}
		}
	}
}
