package teamspec

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// DefaultLimits returns the limits of a team whose admin has set none.
func DefaultLimits() *modelv1.TeamAmounts {
	return Use{Tasks: 100, MemoryBytes: 16 << 30, NanoCPUs: 8e9, Objects: 200, FileBytes: 16 << 20, Ports: 20}.Amounts()
}

// A Limit is one field of TeamAmounts.
type Limit struct {
	// Flag sets the limit in "ctl team create" and "ctl team update".
	Flag string
	Noun string
	Of   func(*modelv1.TeamAmounts) int64
	// Format returns an amount as the flag accepts it. It never rounds down.
	Format func(int64) string
}

// Limits lists all limits of a team, in the order in which users see them.
var Limits = []Limit{
	{"limit-tasks", "tasks", (*modelv1.TeamAmounts).GetTasks, formatCount},
	{"limit-memory", "memory", (*modelv1.TeamAmounts).GetMemoryBytes, formatBytes},
	{"limit-cpu", "reserved CPUs", (*modelv1.TeamAmounts).GetNanoCpus, formatCPUs},
	{"limit-objects", "objects", (*modelv1.TeamAmounts).GetObjects, formatCount},
	{"limit-files", "data of secrets and configs", (*modelv1.TeamAmounts).GetFileBytes, formatBytes},
	{"limit-ports", "published ports", (*modelv1.TeamAmounts).GetPorts, formatCount},
}

func formatCount(n int64) string { return strconv.FormatInt(n, 10) }

func formatCPUs(n int64) string { return strconv.FormatFloat(float64(n)/1e9, 'f', -1, 64) }

func formatBytes(n int64) string {
	size, units := float64(n), []string{"B", "KiB", "MiB", "GiB", "TiB"}
	for size >= 1024 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	return strconv.FormatFloat(math.Ceil(size*100)/100, 'f', -1, 64) + units[0]
}

// Growth checks a change of the team's use. It refuses only what grows, so a team above a limit can still update and shrink.
// It calls before only if after is above a limit.
func (c *Check) Growth(before func() Use, after Use) {
	for _, l := range after.Above(c.team.GetLimits()) {
		if wanted := l.Of(after.Amounts()); wanted > l.Of(before().Amounts()) {
			note := ""
			if removed := l.Of(Use{Objects: after.RemovedObjects, FileBytes: after.RemovedFileBytes}.Amounts()); removed > 0 {
				note = ", with " + l.Format(removed) + " that only stopping or lost tasks and rollbacks still hold"
			}
			c.addLimit(l, wanted, fmt.Sprintf("more %s than %s (it would have %s%s)", l.Noun, l.Format(l.Of(c.team.GetLimits())), l.Format(wanted), note))
		}
	}
}

// NextVersion checks the secrets and configs that a team has with the next version of one. They may take twice the limits, so that
// a team at its limit can replace a leaked secret.
func (c *Check) NextVersion(after Use) {
	half := Use{Objects: after.Objects - after.Objects/2, FileBytes: after.FileBytes - after.FileBytes/2}
	for _, l := range half.Above(c.team.GetLimits()) {
		c.addLimit(l, l.Of(half.Amounts()), fmt.Sprintf(`more %s than twice %s (it would have %s; "ctl service update --force" frees the versions that rollbacks hold)`,
			l.Noun, l.Format(l.Of(c.team.GetLimits())), l.Format(l.Of(after.Amounts()))))
	}
}

func (c *Check) addLimit(l Limit, needed int64, what string) {
	c.needed[l.Flag] = needed
	c.add(violation{what: what, flag: l.flagWith(needed)})
}

func (l Limit) flagWith(value int64) string { return "--" + l.Flag + " " + l.Format(value) }

// UnifyLimits lets the hints of several checks name the highest value that their team needs for each limit. An admin can then run the
// commands in any order.
func UnifyLimits(checks []*Check) {
	for _, l := range Limits {
		highest := map[string]int64{}
		for _, c := range checks {
			highest[c.team.GetName()] = max(highest[c.team.GetName()], c.needed[l.Flag])
		}
		for _, c := range checks {
			if i := slices.IndexFunc(c.violations, func(v violation) bool { return v.flag == l.flagWith(c.needed[l.Flag]) }); i >= 0 {
				c.violations[i].flag = l.flagWith(highest[c.team.GetName()])
			}
		}
	}
}

// Use adds up what a team has, see TeamAmounts.
type Use struct {
	Tasks, MemoryBytes, NanoCPUs, Objects, FileBytes, Ports int64
	// RemovedObjects and RemovedFileBytes are the parts of Objects and FileBytes that lists no longer show.
	RemovedObjects, RemovedFileBytes int64
}

// AddObject adds a service, network, secret or config. size is that of its data.
func (u *Use) AddObject(size int, removed bool) {
	u.Objects, u.FileBytes = u.Objects+1, u.FileBytes+int64(size)
	if removed {
		u.RemovedObjects, u.RemovedFileBytes = u.RemovedObjects+1, u.RemovedFileBytes+int64(size)
	}
}

// Above returns the limits that u exceeds.
func (u Use) Above(limits *modelv1.TeamAmounts) []Limit {
	return slices.DeleteFunc(slices.Clone(Limits), func(l Limit) bool { return l.Of(u.Amounts()) <= l.Of(limits) })
}

// Amounts returns u as a message.
func (u Use) Amounts() *modelv1.TeamAmounts {
	return &modelv1.TeamAmounts{Tasks: &u.Tasks, MemoryBytes: &u.MemoryBytes, NanoCpus: &u.NanoCPUs, Objects: &u.Objects, FileBytes: &u.FileBytes, Ports: &u.Ports}
}

// AddTasks adds a number of tasks. Each counts with the largest of the templates that it may have.
func (u *Use) AddTasks(tasks uint64, templates ...*modelv1.TaskTemplate) {
	var memory, cpus int64
	for _, t := range templates {
		memory, cpus = max(memory, t.GetLimits().GetMemoryBytes()), max(cpus, t.GetReservations().GetNanoCpus())
	}
	u.Tasks, u.MemoryBytes, u.NanoCPUs = addProduct(u.Tasks, tasks, 1), addProduct(u.MemoryBytes, tasks, memory), addProduct(u.NanoCPUs, tasks, cpus)
}

// addProduct returns sum + n × amount, or the largest number after an overflow.
func addProduct(sum int64, n uint64, amount int64) int64 {
	if float64(sum)+float64(n)*float64(amount) >= math.MaxInt64/2 {
		return math.MaxInt64
	}
	return sum + int64(n)*amount //nolint:gosec // the product is below 2⁶², so n fits unless amount is 0
}

// A task of a team has these limits unless its service sets others.
const (
	defaultMemory    = 512 << 20
	defaultProcesses = 4096
)

// MaxTaskFileBytes limits the secrets and configs of one task of a team. Its node rejects a task with more, because these copies
// do not count against the task's memory limit.
const MaxTaskFileBytes = 16 << 20

// LimitTasks gives a template of a team the limits for memory and processes that it lacks: those of the running template, which may be
// nil, or else the defaults. So a stack file without limits does not take the memory of a service away. The caller owns t.
func LimitTasks(t, running *modelv1.TaskTemplate) {
	t.Limits = cmp.Or(t.GetLimits(), &modelv1.Limits{})
	memory := cmp.Or(running.GetLimits().GetMemoryBytes(), defaultMemory)
	t.Limits.MemoryBytes = cmp.Or(t.GetLimits().GetMemoryBytes(), max(memory, t.GetReservations().GetMemoryBytes()))
	t.Limits.Pids = cmp.Or(max(0, t.GetLimits().GetPids()), max(0, running.GetLimits().GetPids()), defaultProcesses)
}
