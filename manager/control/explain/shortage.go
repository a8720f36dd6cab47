package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// throttledPercent is the share of the observed time in which a task must have reached its CPU limit to be reported.
	// Programs with short bursts reach their limit now and then without harm.
	throttledPercent = 25
	// minObserved is the least time of which that share is taken, so that the first busy seconds of a program are no fault.
	minObserved = time.Minute
	// recentKill is the age up to which a kill for memory is a fault. An older kill is only noted, because the program can
	// still lack the process.
	recentKill = time.Hour
)

// liveTasks returns the tasks of a service that have not ended, by slot. During an update, a slot can have two.
func liveTasks(snap *store.Snapshot, service id.ID) []*store.Task {
	tasks := slices.DeleteFunc(slices.Collect(snap.TasksByService(service)), (*store.Task).Terminal)
	slices.SortFunc(tasks, func(a, b *store.Task) int {
		return cmp.Or(cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.CreatedIndex, b.CreatedIndex))
	})
	return tasks
}

// shortages adds the tasks of one service that run, but lack memory or CPU time.
func (e *explainer) shortages(tasks []*store.Task) {
	var killed, killedEarlier, throttled, unchecked []*store.Task
	for _, t := range tasks {
		u := e.usage.Of(t.ID)
		switch age, known := killAge(u); {
		case u.GetOomKills() == 0:
		case known && age <= recentKill:
			killed = append(killed, t)
		default:
			killedEarlier = append(killedEarlier, t)
		}
		if isThrottled(u) {
			throttled = append(throttled, t)
		}
		if e.usage.IsLate(t.Node) && e.silent[t.Node] == "" { // a silent node has its own finding
			unchecked = append(unchecked, t)
		}
	}
	e.addShortage(rankDegraded, killed, "it runs, but the kernel kills its processes: out of memory", e.describeKills)
	e.addShortage(rankNoted, killedEarlier, "it runs, but the kernel has killed processes in it earlier: out of memory", e.describeKills)
	e.addShortage(rankDegraded, throttled, "it runs, but its CPU limit slows it down", e.describeThrottling)
	e.addShortage(rankNoted, unchecked, "it is not known whether it lacks memory or CPU time", func(t *store.Task) (fact, command string) {
		return "the node has not answered in time", "ctl explain " + e.nodeRef(t.Node)
	})
}

// addShortage adds one finding for all tasks, with a line for each of the first ones and the command for the first one.
func (e *explainer) addShortage(r rank, tasks []*store.Task, text string, describe func(*store.Task) (fact, command string)) {
	if len(tasks) == 0 {
		return
	}
	evidence := e.places(tasks)
	for i := range evidence {
		fact, _ := describe(tasks[i])
		evidence[i] += ": " + fact
	}
	_, command := describe(tasks[0])
	e.add(r, display.TaskNames(e.snap, tasks)+": "+text, command, evidence...)
	e.found[len(e.found)-1].concern(e, tasks)
}

// killAge returns the time since the last kill for memory. The node does not know it for kills before the start of its daemon.
func killAge(u *controlv1.TaskUsage) (age time.Duration, known bool) {
	return time.Duration(u.GetAt() - u.GetLastOomKillAt()), u.GetLastOomKillAt() != 0
}

func isThrottled(u *controlv1.TaskUsage) bool {
	return time.Duration(u.GetCpuLimited()) >= max(time.Duration(u.GetCpuObserved()), minObserved)/100*throttledPercent
}

func (e *explainer) describeKills(t *store.Task) (fact, command string) {
	u, service := e.usage.Of(t.ID), shortServiceName(e.snap, t)
	when := "before the daemon started"
	if age, known := killAge(u); known {
		when = display.Duration(age) + " ago"
	}
	fact = "1 process killed " + when
	if u.GetOomKills() > 1 {
		fact = fmt.Sprintf("%d processes killed, the last one %s", u.GetOomKills(), when)
	}
	if limit := e.limitsOf(t).GetMemoryBytes(); limit > 0 {
		return fact + "; the memory limit is " + units.BytesSize(float64(limit)), "ctl service update --limit-memory SIZE " + service
	}
	return fact + "; the task has no memory limit, so the node lacked memory", "ctl service update --reserve-memory SIZE " + service
}

func (e *explainer) describeThrottling(t *store.Task) (fact, command string) {
	u := e.usage.Of(t.ID)
	observed := max(time.Duration(u.GetCpuObserved()), time.Second)
	percent := min(100, 100*time.Duration(u.GetCpuLimited()).Seconds()/observed.Seconds())
	cpus := strconv.FormatFloat(float64(e.limitsOf(t).GetNanoCpus())/1e9, 'f', -1, 64)
	return fmt.Sprintf("at the limit of %s CPUs for %.0f %% of the last %v", cpus, percent, observed.Round(time.Second)),
		"ctl service update --limit-cpu NUMBER " + shortServiceName(e.snap, t)
}

func (e *explainer) limitsOf(t *store.Task) *modelv1.Limits {
	return e.snap.Revision(t.Service, t.Revision).GetTemplate().GetLimits()
}
