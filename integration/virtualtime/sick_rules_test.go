package virtualtime

import (
	"cmp"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/status"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// sickRules checks the promises for sick hosts. Unlike the judge, whose trace it uses, it knows the real containers.
type sickRules struct {
	*judge
	sick    map[*host]bool
	drained *host
	// disturbedAt is the time of the last step. Until blindUntil, a reboot can keep reports from the leader.
	disturbedAt, blindUntil time.Time
	// wellSince has the time since which a host is neither sick nor drained.
	wellSince map[*host]time.Time
	// ranAt has the last time at which the program of a task ran, and home the last host on which a slot has served.
	ranAt map[id.ID]time.Time
	home  map[slot]*host
	// ranSince has the first time at which the program of a task ran.
	ranSince map[id.ID]time.Time
}

func newSickRules(c *cluster) *sickRules {
	j := &judge{c: c, reported: make(map[[2]string]bool)}
	c.observer = j
	return &sickRules{
		judge: j, sick: map[*host]bool{}, wellSince: map[*host]time.Time{}, ranAt: map[id.ID]time.Time{}, home: map[slot]*host{}, disturbedAt: time.Now(),
		ranSince: map[id.ID]time.Time{},
	}
}

func (r *sickRules) disturb(format string, args ...any) {
	r.notef(format, args...)
	r.disturbedAt = time.Now()
}

func (r *sickRules) require(ok bool, rule string, t *store.Task) {
	if s := r.state(); !ok {
		r.faultf(rule, s.Service(t.Service), "%s at %v", describeTask(s, t), time.Since(r.c.log.began))
	}
}

func (r *sickRules) hostOf(node id.ID) *host {
	return r.c.hosts[slices.IndexFunc(r.c.hosts, func(w *host) bool { return w.id == node })]
}

// programs returns the hosts of the tasks whose programs run.
func (r *sickRules) programs() map[id.ID]*host {
	all := make(map[id.ID]*host)
	for _, w := range r.c.hosts {
		for _, task := range w.containers.Running() {
			all[task] = w
		}
	}
	return all
}

// pass lets virtual time pass, and checks the rules meanwhile.
func (r *sickRules) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(500 * time.Millisecond)
		synctest.Wait()
		for _, w := range r.c.hosts {
			if r.sick[w] || w == r.drained {
				r.wellSince[w] = time.Now()
			}
		}
		for _, c := range r.takeCommits() {
			if c.note != "" {
				r.tracef(c, "", "STEP %s", c.note)
				continue
			}
			r.traceCommit(c)
			r.checkStops(c)
		}
		r.checkPrograms()
		r.checkEndedPrograms()
		r.checkStatus()
	}
}

// hasData reports whether t has a volume that is no cache.
func hasData(s *store.Snapshot, t *store.Task) bool {
	return slices.ContainsFunc(s.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		return m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME && m.GetVolumeOptions()["pin"] != "false"
	})
}

func writesData(s *store.Snapshot, t *store.Task) bool {
	return s.Service(t.Service).GetSpec().GetExclusive() ||
		slices.ContainsFunc(templateOf(s, t).GetContainer().GetMounts(), func(m *modelv1.Mount) bool { return !m.GetReadOnly() })
}

// checkStops checks the tasks that a commit stops because their node is sick.
func (r *sickRules) checkStops(c commit) {
	sick := 0
	for n := range c.before.Nodes() {
		if sickness.OfNode(n.GetStatus()) != 0 && len(n.GetStatus().GetConditions()) > 0 {
			sick++
		}
	}
	for t := range c.after.Tasks() {
		old, node := c.before.Task(t.ID), "node "+hostnameOf(c.after, t.Node)
		forSickness := strings.HasPrefix(t.Reason, node+" has ") || strings.HasPrefix(t.Reason, node+" does not ")
		if !isReleased(old) || isReleased(t) || !forSickness || t.Role != modelv1.TaskRole_TASK_ROLE_INCUMBENT {
			continue
		}
		succeeded := slotOf(t).has(c.after, serves)
		r.require(time.Since(r.wellSince[r.hostOf(t.Node)]) < 15*time.Second, "a healthy node loses no task", t)
		r.require(succeeded || 2*sick <= len(r.c.hosts), "nothing is replaced while most nodes are sick", t)
		r.require(t.Slot != 0 && !hasData(c.after, t), "nothing is replaced that no other node can take", t)
		if r.programs()[t.ID] != nil && old.Observed == running {
			r.require(succeeded || t.Run != 0, "a task keeps its traffic until its replacement serves", t)
			r.require(!writesData(c.after, t), "a task with data stays while its program runs", t)
		}
	}
}

func (r *sickRules) checkPrograms() {
	s, writers := r.state(), make(map[slot]bool)
	for task, w := range r.programs() {
		t := s.Task(task)
		if r.ranAt[task] = time.Now(); t == nil || !writesData(s, t) {
			continue
		}
		sl := slotOf(t)
		r.require(!writers[sl], "a slot with data never runs twice", t)
		writers[sl] = true
		if t.RanAt == 0 || sl.has(s, func(_ *store.Snapshot, o *store.Task) bool {
			return o.Held() && o.HoldsReplica() && o.CreatedAt < t.RanAt
		}) {
			continue // it had not served when its successor got a node
		}
		r.require(!hasData(s, t) || w == cmp.Or(r.home[sl], w), "a task stays with its data", t)
		r.home[sl] = w
	}
}

func (r *sickRules) checkEndedPrograms() {
	s, programs := r.state(), r.programs()
	runs := func(_ *store.Snapshot, t *store.Task) bool { return programs[t.ID] != nil }
	rested := time.Since(r.disturbedAt) > 90*time.Second
	for t := range s.Tasks() {
		if rested && len(r.sick) <= 1 && strings.HasPrefix(slotOf(t).name(s), "web") {
			r.require(slotOf(t).has(s, runs), "a slot runs again within 90 s", t)
		}
		ranAt, ran := r.ranAt[t.ID]
		served := min(time.Since(ranAt), time.Since(time.Unix(0, t.RanAt))) // a hung start is reported late, also of an ended program
		if !ran || !serves(s, t) || served < 5*time.Second || time.Now().Before(r.blindUntil) {
			continue
		}
		r.require(sickness.OfTask(s.Node(t.Node).GetStatus(), t.ID).GetProgramEnded(), "an ended program gets no connections after 5 s", t)
		if replaceable := t.Slot != 0 && !hasData(s, t) && 2*len(r.sick) < len(r.c.hosts); replaceable && rested {
			r.require(served < 80*time.Second, "an ended program is replaced in time", t)
		}
	}
}

// checkStatus compares the status of each service with the programs that really run. A report may take 5 s.
func (r *sickRules) checkStatus() {
	const delay = 5 * time.Second
	s, programs := r.state(), r.programs()
	for task := range programs {
		r.ranSince[task] = cmp.Or(r.ranSince[task], time.Now())
	}
	if time.Now().Before(r.blindUntil) {
		return
	}
	statuses := status.NewReader(s)
	for svc := range s.Services() {
		got, running := statuses.WithSlots(svc), uint64(0)
		for _, slot := range got.GetSlots() {
			t := s.Task(id.Of(slot.GetTask()))
			if t == nil {
				continue
			}
			w := programs[t.ID]
			awaitsCheck := t.Observed == taskstate.Starting && templateOf(s, t).GetContainer().GetHealth() != nil
			if slot.GetRunning() {
				running++
				reportedLately := time.Since(time.Unix(0, t.RanAt)) < delay // a hung start is reported late, also of an ended program
				r.require(time.Since(r.ranAt[t.ID]) < delay || reportedLately, "a slot that counts as running has a program", t)
			} else if w != nil && t.HoldsReplica() && !awaitsCheck && time.Since(r.ranSince[t.ID]) > delay && time.Since(r.wellSince[w]) > 3*delay {
				r.require(false, "a program on a healthy host counts as running", t)
			}
		}
		if got.GetRunning() != running || got.GetState() == servicestatus.Converged && running < got.GetDesired() || running == 0 && got.GetDesired() > 0 && !got.GetDown() && svc.GetJob() == nil {
			r.faultf("the counts and the state follow from the slots", svc, "%v", got)
		}
	}
}
