package virtualtime

import (
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/packaging"
)

// scrapeInterval is the time between two evaluations of the alerts.
const scrapeInterval = 15 * time.Second

// modelledAlerts are the alerts that an alerter evaluates. Each of them is true for a series of its first selector that is not 0.
var modelledAlerts = []string{"SkepNodeFaultCritical", "SkepServiceDown", "SkepServiceOnLoopback"}

// An alerter models Prometheus. It takes the selector and the waiting time of each alert from the rules that Skep ships.
type alerter struct {
	rules []alertRule
	// series has the series of the last scrape that are not 0, as they are written on the page.
	series []string
	// pending has the time from which a series has made an alert true in each scrape.
	pending map[pendingAlert]time.Time
}

type alertRule struct {
	name, metric string
	// labels has, for each matcher of the selector, a pattern and whether a series must contain it.
	labels map[*regexp.Regexp]bool
	wait   time.Duration
}

type pendingAlert struct {
	rule   *alertRule
	series string
}

func newAlerter(c *cluster) *alerter {
	a := &alerter{}
	for _, name := range modelledAlerts {
		text := regexp.MustCompile(`alert: ` + name + `\n(?: *#.*\n)* *expr: .*?(skep_\w+)(\{.*?\})?.*\n *for: (\w+)`).FindStringSubmatch(packaging.Alerts)
		if text == nil {
			c.t.Fatalf("packaging/alerts.yml has no alert %s with a metric and a waiting time", name)
		}
		rule := alertRule{name: name, metric: text[1], labels: map[*regexp.Regexp]bool{}, wait: must(time.ParseDuration(text[3]))}
		for _, m := range regexp.MustCompile(`(\w+)(=~?|![=~])"(.*?)"`).FindAllStringSubmatch(text[2], -1) {
			rule.labels[regexp.MustCompile(`[{,]`+m[1]+`="(`+m[3]+`)"`)] = m[2][0] == '='
		}
		a.rules = append(a.rules, rule)
	}
	return a
}

func (r *alertRule) selects(series string) bool {
	for pattern, want := range r.labels {
		if pattern.MatchString(series) != want {
			return false
		}
	}
	return strings.HasPrefix(series, r.metric+"{")
}

// scrape reads the metrics of a manager, and evaluates the alerts. Like the rules, it ignores a manager without a leader.
func (a *alerter) scrape(m *host) {
	a.series = nil
	if page := m.metricsPage(); strings.Contains(page, "\nskep_raft_has_leader 1\n") {
		for line := range strings.Lines(page) {
			if series, value, _ := strings.Cut(line, "} "); strings.HasPrefix(series, "skep_cluster_") && value != "0\n" {
				a.series = append(a.series, series+"}")
			}
		}
	}
	before := a.pending
	a.pending = map[pendingAlert]time.Time{}
	for i := range a.rules {
		for _, series := range a.series {
			if key := (pendingAlert{&a.rules[i], series}); key.rule.selects(series) {
				if a.pending[key] = before[key]; a.pending[key].IsZero() {
					a.pending[key] = time.Now()
				}
			}
		}
	}
}

// fires reports whether an alert fires for a series that contains all words. Call it right after scrape.
func (a *alerter) fires(words []string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(a.pending)), func(p pendingAlert) bool {
		return containsAll(p.series, words) && time.Since(a.pending[p]) >= p.rule.wait
	})
}

// shows reports whether the last scrape has a series that contains all words.
func (a *alerter) shows(words ...string) bool {
	return slices.ContainsFunc(a.series, func(series string) bool { return containsAll(series, words) })
}

func containsAll(text string, words []string) bool {
	return !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) })
}

func (h *host) metricsPort() string { return h.addr + ":9323" }

// metricsPage returns the page /metrics of the host's daemon.
func (h *host) metricsPage() string {
	h.c.t.Helper()
	ctx, stop := h.c.within(10 * time.Second)
	defer stop()
	dial := func(ctx context.Context, _, address string) (net.Conn, error) { return h.stack.dial(ctx, address) }
	client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true, DisableCompression: true}}
	resp, err := client.Do(must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+h.metricsPort()+"/metrics", nil)))
	if err != nil {
		h.c.t.Fatalf("read the metrics of %s: %v", h.name, err)
	}
	defer resp.Body.Close()
	return string(must(io.ReadAll(resp.Body)))
}
