package virtualtime

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	ctl "github.com/skep-project/skep/cli/conn"
	uistate "github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/id"
)

// The limits for a client whose requests fail. They start again with each fault, each repair, and each restart of a daemon.
const (
	explainWithin = 30 * time.Second
	alertWithin   = 2 * time.Minute
	recoverWithin = 2 * time.Minute
)

// explainInterval is the time between two calls of "ctl explain" while requests fail.
const explainInterval = 5 * time.Second

// aftermath is the time after an update, a drain or a repair in which containers may still end because of it.
const aftermath = 30 * time.Second

// An outageJudge is a client outside the swarm. Each second, it sends requests to each service through each host. It judges by the
// answers, the containers, the text of "ctl explain" and the metrics, and does not read the state of the managers.
type outageJudge struct {
	c      *cluster
	nodes  []*host // the machines of the swarm, without clones
	alerts *alerter
	trace  *judge // only for the messages of failures
	// programs has a servingProgram for each task that a host has prepared.
	programs sync.Map

	// The history sets these fields.
	cause   outageCause
	asked   *host // a manager that runs
	drained *host
	clone   *host
	// mayEndUntil has, by the name of a host or service, or by movableOn, the time until which containers have a reason to end.
	mayEndUntil map[string]time.Time

	seconds      int
	containers   map[id.ID]*host // those that ran a second ago
	failingSince map[route]time.Time
	// alertDue is the time by which an alert must fire, or zero. alerted is true once one has fired for the cause.
	alertDue time.Time
	alerted  bool
	// namedAt is the last time at which "ctl explain" has named the cause.
	namedAt time.Time
}

// A route is the way of a client to a service: the published port of one host.
type route struct {
	entry   *host
	service outageService
}

func (r route) String() string { return r.service.name + " through " + r.entry.name }

// A servingProgram is what the container of a task runs.
type servingProgram struct {
	service    outageService
	onLoopback bool
}

// An outageCause is what the judge knows about the current fault. With the zero value, no request may fail for long.
type outageCause struct {
	// explanation has the words that "ctl explain" must print if requests fail, and alert those in the series of the alert.
	explanation, alert []string
	// lasts reports whether Skep cannot repair a route. May be nil.
	lasts func(route) bool
	// cutOff is the host that the other ones do not reach, or nil.
	cutOff *host
}

func newOutageJudge(c *cluster) *outageJudge {
	j := &outageJudge{
		c: c, alerts: newAlerter(c), trace: &judge{c: c, reported: map[[2]string]bool{}},
		mayEndUntil: map[string]time.Time{}, failingSince: map[route]time.Time{},
	}
	c.observer = j.trace
	return j
}

// disturb records a step after which Skep needs time to find a fault again.
func (j *outageJudge) disturb(format string, args ...any) {
	j.trace.notef(format, args...)
	clear(j.failingSince)
	j.alertDue = time.Time{}
}

// setCause records the beginning of a fault, or with the zero value its end.
func (j *outageJudge) setCause(cause outageCause) { j.cause, j.alerted = cause, false }

// allowEnds lets the containers of a host or a service end in the aftermath of this moment.
func (j *outageJudge) allowEnds(name string) {
	if until := time.Now().Add(aftermath); until.After(j.mayEndUntil[name]) {
		j.mayEndUntil[name] = until
	}
}

// movableOn names the containers of a host whose tasks may leave it if it is cut off.
func movableOn(h *host) string { return "movable on " + h.name }

// forgetContainers records that the history itself ends the containers of a host.
func (j *outageJudge) forgetContainers(h *host) {
	maps.DeleteFunc(j.containers, func(_ id.ID, at *host) bool { return at == h })
}

// brokenf ends the test, and prints the last changes of a service.
func (j *outageJudge) brokenf(rule, service, format string, args ...any) {
	j.c.t.Helper()
	j.c.t.Fatalf("BROKEN RULE %q at %v: %s\n%s", rule, time.Since(j.c.log.began), fmt.Sprintf(format, args...), j.trace.traceOf(service))
}

// pass lets virtual time pass, and checks the rules each second.
func (j *outageJudge) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); j.seconds++ {
		time.Sleep(time.Second)
		synctest.Wait()
		j.trace.traceOnly()
		j.checkContainers()
		j.checkClone()
		j.checkRequests()
		j.checkAlerts()
	}
}

func (j *outageJudge) program(task id.ID) servingProgram {
	p, _ := j.programs.Load(task)
	return p.(servingProgram)
}

// hostsOf returns the host of each running container of a service.
func (j *outageJudge) hostsOf(service outageService) (hosts []*host) {
	for _, h := range j.nodes {
		for _, task := range h.containers.Running() {
			if j.program(task).service == service {
				hosts = append(hosts, h)
			}
		}
	}
	return hosts
}

// checkContainers checks that each container that has ended had a reason.
func (j *outageJudge) checkContainers() {
	if j.drained != nil {
		j.allowEnds(j.drained.name)
	}
	if j.cause.cutOff != nil {
		j.allowEnds(movableOn(j.cause.cutOff))
	}
	before := j.containers
	j.containers = map[id.ID]*host{}
	for _, h := range j.nodes {
		for _, task := range h.containers.Running() {
			j.containers[task] = h
		}
	}
	allowed := func(name string) bool { return time.Now().Before(j.mayEndUntil[name]) }
	for task, h := range before {
		switch service := j.program(task).service; {
		case j.containers[task] != nil, allowed(h.name), allowed(service.name):
		case !allowed(movableOn(h)):
			j.brokenf("no task moves without a reason", service.name, "%s of %s has ended on %s", task.Short(), service.name, h.name)
		case !service.movable:
			j.brokenf("global and exclusive tasks and those with data stay", service.name, "%s of %s has ended on %s", task.Short(), service.name, h.name)
		}
	}
}

// checkClone checks that a clone does nothing in the name of its original. With a router, it would get the original's packets.
func (j *outageJudge) checkClone() {
	if j.clone == nil {
		return
	}
	if tasks, routes, leads := j.clone.containers.Tasks(), j.c.dataPath.hasRouter(j.clone), j.clone.leads(); len(tasks) > 0 || routes || leads {
		j.brokenf("a clone gets no task, no traffic and no vote", "", "it has the containers %v, has a router: %v, leads: %v", tasks, routes, leads)
	}
}

// serves reports whether each request on a route gets an answer, whichever task the router chooses.
func (j *outageJudge) serves(r route) bool {
	backends := j.c.dataPath.backends(r.entry, r.service.port)
	return len(backends) > 0 && !slices.ContainsFunc(backends, func(b backend) bool {
		return b.host == nil || j.containers[b.task] != b.host || j.program(b.task).onLoopback
	})
}

func (j *outageJudge) checkRequests() {
	for _, entry := range j.nodes {
		for _, service := range outageServices {
			r := route{entry, service}
			if j.serves(r) {
				delete(j.failingSince, r)
			} else if since, failed := j.failingSince[r]; !failed {
				j.failingSince[r] = time.Now()
			} else if time.Since(since) >= explainWithin {
				j.checkOutage(r, since)
			}
		}
	}
}

// checkOutage checks a route whose requests have failed for at least explainWithin.
func (j *outageJudge) checkOutage(r route, since time.Time) {
	if j.cause.explanation == nil {
		j.brokenf("requests succeed without a fault that affects them", r.service.name, "%v has failed for %v; ctl explain prints %q", r, time.Since(since), j.explain())
	}
	j.checkExplanation(r, since)
	if !j.alerted && j.alertDue.IsZero() {
		j.alertDue = since.Add(alertWithin)
	}
	if !j.mayLast(r) && time.Since(since) >= recoverWithin {
		j.brokenf("requests succeed again where a task may move", r.service.name, "%v has failed for %v", r, time.Since(since))
	}
}

// checkExplanation checks that "ctl explain" names the cause of a failing route. Once it has done so, the cause may vanish for a
// moment before the requests succeed, for example while a rollback starts the previous release.
func (j *outageJudge) checkExplanation(r route, since time.Time) {
	age := time.Since(j.namedAt)
	wasNamed := j.namedAt.After(since)
	if wasNamed && age < explainInterval {
		return
	}
	if text := j.explain(); containsAll(text, j.cause.explanation) {
		j.namedAt = time.Now()
	} else if !wasNamed || age >= 2*explainInterval {
		j.brokenf("explain names the cause", r.service.name, "%v has failed for %v, and ctl explain prints %q, want %q in it", r, time.Since(since), text, j.cause.explanation)
	}
}

func (j *outageJudge) mayLast(r route) bool { return j.cause.lasts != nil && j.cause.lasts(r) }

// explain returns the text of "ctl explain" without arguments.
func (j *outageJudge) explain() string {
	ctx, stop := j.c.within(30 * time.Second)
	defer stop()
	lines := summary.Swarm(must(uistate.Read(ctx, func() ([]ctl.Manager, error) { return []ctl.Manager{{API: j.asked.control()}}, nil })))
	return lines.First + "\n" + lines.Second
}

func (j *outageJudge) checkAlerts() {
	if j.seconds%int(scrapeInterval/time.Second) == 0 {
		j.alerts.scrape(j.asked)
		if j.cause.alert != nil && j.alerts.fires(j.cause.alert) {
			j.alerted, j.alertDue = true, time.Time{}
		}
	}
	if !j.alertDue.IsZero() && time.Now().After(j.alertDue) {
		j.brokenf("an alert fires within 2 minutes", "", "none has a series with %q; the series are\n%s", j.cause.alert, strings.Join(j.alerts.series, "\n"))
	}
}

// waits reports whether a limit is running: for an alert, or for a route that Skep must repair.
func (j *outageJudge) waits() bool {
	for r := range j.failingSince {
		if !j.mayLast(r) || !j.alerted {
			return true
		}
	}
	return !j.alertDue.IsZero()
}
