//go:build lab

package production

import (
	"fmt"
	"time"
)

// alertLimit is the minute of a rule, and the intervals of a scrape and of two evaluations.
const alertLimit = time.Minute + 3*15*time.Second

// startPrometheus runs it on the desk, with the files of the guide.
func (s *swarm) startPrometheus() {
	s.on(desk, "setsid prometheus --config.file prometheus.yml --storage.tsdb.path /tmp/metrics --web.listen-address 127.0.0.1:9090 "+
		">/tmp/prometheus.log 2>&1 </dev/null & echo $! >/tmp/prometheus.pid")
	s.awaitSeries(recoveryLimit, "sum(skep_raft_has_leader) == 3")
}

// replaceTarget lets Prometheus scrape another host.
func (s *swarm) replaceTarget(old, host string) {
	s.on(desk, "sed -i s/"+old+"/"+host+"/ prometheus.yml; kill -HUP $(cat /tmp/prometheus.pid)")
}

func query(expression string) string {
	return prelude + "promtool query instant http://127.0.0.1:9090 '" + expression + "'"
}

// awaitSeries waits until an expression has a result.
func (s *swarm) awaitSeries(limit time.Duration, expression string) {
	s.Helper()
	s.printsOn(desk, limit, query(expression), " => ")
}

// awaitAlert waits until an alert with a label fires.
func (s *swarm) awaitAlert(limit time.Duration, name, label, value string) {
	s.Helper()
	s.awaitSeries(limit, fmt.Sprintf(`ALERTS{alertstate="firing", alertname=%q, %s=%q}`, name, label, value))
}

// awaitNoAlert ignores the speed of the disk, which all lab hosts share. SkepServiceLacksTasks looks back over several faults and
// can fire for 5 more minutes, so the test requires instead that no task is missing.
func (s *swarm) awaitNoAlert() {
	s.Helper()
	const alerts = `ALERTS{alertname!~"SkepSlowDisk|SkepServiceLacksTasks"} or skep_cluster_missing_tasks`
	s.printsOn(desk, alertLimit, query(alerts+" or absent("+alerts+")"), "{} => 1")
}
