package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
)

const (
	metricsPort, prometheusPort = 9323, 9090
	// queryLimit limits one query to Prometheus.
	queryLimit = 5 * time.Second
	// prometheusConfig has the intervals that the manual recommends. The verb stands for the targets.
	prometheusConfig = `global: {scrape_interval: 15s, evaluation_interval: 15s}
scrape_configs: [{job_name: skep, static_configs: [{targets: [%s]}]}]
rule_files: [alerts.yml]
`
)

// metricsFlags let Prometheus scrape a daemon.
var metricsFlags = []string{"--metrics-addr", fmt.Sprint("0.0.0.0:", metricsPort), "--metrics-allow-remote"}

// A monitor is a Prometheus that scrapes all members and evaluates the rules of "ctl metrics alerts". It runs on a lab host
// outside the swarm, which has no faults, and ends with the lab.
type monitor struct {
	address netip.AddrPort
}

// startMonitor starts the binary of Prometheus, and returns when it answers.
func startMonitor(ctx context.Context, f *cluster.Fleet, binary string) (*monitor, error) {
	binary, err := exec.LookPath(binary)
	if err != nil {
		return nil, fmt.Errorf(`%w; pass its path with -prometheus, or use "make soak"`, err)
	}
	rules, err := f.Members[0].Run(ctx, "ctl metrics alerts")
	if err != nil {
		return nil, err
	}
	host, err := f.Lab.Host("monitor")
	if err != nil {
		return nil, err
	}
	if err := host.Boot(ctx); err != nil {
		return nil, err
	}
	var targets []string
	for _, m := range f.Members {
		targets = append(targets, fmt.Sprintf(`"%s:%d"`, m.Name(), metricsPort))
	}
	binary, err = host.Share(ctx, binary)
	if err := errors.Join(err,
		os.WriteFile(host.MachinePath("/tmp/alerts.yml"), []byte(rules), 0o644),
		os.WriteFile(host.MachinePath("/tmp/prometheus.yml"), fmt.Appendf(nil, prometheusConfig, strings.Join(targets, ", ")), 0o644),
	); err != nil {
		return nil, err
	}
	log, err := os.Create(host.DaemonLog()) // keepLogs saves this file
	if err != nil {
		return nil, err
	}
	defer log.Close()
	m := &monitor{address: netip.AddrPortFrom(host.Address(), prometheusPort)}
	if _, err := host.Spawn(ctx, log, binary, "--config.file=/tmp/prometheus.yml", "--storage.tsdb.path=/var/lib/skep/metrics",
		"--web.listen-address="+m.address.String()); err != nil {
		return nil, err
	}
	return m, cluster.Until(ctx, recoveryTimeout, func(ctx context.Context) error {
		_, err := m.alerts(ctx, "firing")
		return err
	})
}

// alerts returns the alerts in the format of firingAlerts. states is "firing" or "pending|firing".
func (m *monitor) alerts(ctx context.Context, states string) ([]string, error) {
	query := url.Values{"query": {fmt.Sprintf("ALERTS{alertstate=~%q}", states)}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.address.String()+"/api/v1/query?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: queryLimit}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("ask Prometheus for alerts: status %s", resp.Status)
	}
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return nil, fmt.Errorf("read the alerts of Prometheus: %w", err)
	}
	var all []string
	for _, series := range answer.Data.Result {
		all = append(all, formatAlert(series.Metric))
	}
	slices.Sort(all)
	return all, nil
}

// formatAlert formats the labels of a series of ALERTS.
func formatAlert(labels map[string]string) string {
	words := []string{labels["alertname"]}
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		if !slices.Contains([]string{"__name__", "alertname", "alertstate"}, name) {
			words = append(words, name+"="+labels[name])
		}
	}
	return strings.Join(words, " ")
}
