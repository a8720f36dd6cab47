package virtualtime

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
)

// dataFrom and dataCount select the random histories of data.
var (
	dataFrom  = flag.Uint64("data-from", 1, "first seed of the random histories of data")
	dataCount = flag.Uint64("data-count", inTier(2, 50), "number of seeds")
)

const (
	// dataRounds is how often a history takes all dataSteps, each time in another order.
	dataRounds = 3
	// keepDays is the retention of production and of the drills.
	keepDays = 3
)

// databaseVolumes are the volumes of the service db.
var databaseVolumes = []string{"db", "wal"}

// TestATaskRunsOnTheDataInUseAndNothingDisappearsInAnyHistory takes random dataSteps, and checks the rules in data_rules_test.go
// after each one. The nodes and their volumes are real. The containers, the commands of ctl and the repository are models.
func TestATaskRunsOnTheDataInUseAndNothingDisappearsInAnyHistory(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex // guards counts and finished
	counts, finished := map[string]int{}, uint64(0)
	for _, what := range slices.Concat(interruptKinds, []string{"task on the data in use", "latest backup of the data in use", "restore that asks", "retention beside a drill", keptTask, endedKeptTask}) {
		counts[what] = 0
	}
	for _, step := range dataSteps {
		counts[step.name] = 0
	}
	t.Cleanup(func() {
		t.Logf("%d histories: %v", finished, counts)
		if finished == *dataCount && finished > 1 { // a single history need not have everything
			checkCounts(counts, int(finished/2), t.Errorf)
		}
	})
	for seed := *dataFrom; seed < *dataFrom+*dataCount; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			inQuickBubble(t, func(_ *testing.T, c *cluster) {
				d := newDataHistory(c, seed)
				d.run()
				mu.Lock()
				defer mu.Unlock()
				finished++
				for what, n := range d.counts {
					counts[what] += n
				}
			})
		})
	}
}

// A dataSwarm is production, or the swarm of the drills.
type dataSwarm struct {
	manager *host
	// hosts can run the database.
	hosts    []*host
	replicas uint64
	// chosen has the data that each volume may have, by name. Without an entry, any data is allowed. dataHistory.mu guards it.
	chosen map[string][]rows
}

func (s *dataSwarm) isWanted() bool { return s.replicas > 0 }

// A dataHistory is a database with two volumes, its backups, and an operator.
type dataHistory struct {
	c                 *cluster
	random            *rand.Rand
	production, drill *dataSwarm
	// plainMounts is true if the mounts of the database have no options.
	plainMounts bool
	lost        map[*host]loss
	rejoined    map[*host]bool
	// repository has the backups, the oldest first. date is the time of the last one.
	repository []backupspec.Backup
	date       time.Time
	// states has backups of the swarm.
	states [][]byte
	// copies is the result of the previous step. removed and moved are named by the commands of this step.
	copies  map[place]rows
	removed []place
	moved   []string
	// planned is the interrupt of the next command, and last repeats the last restore or use.
	planned interrupt
	armed   atomic.Pointer[armedInterrupt]
	last    func() error
	// deck has the interrupts that are due, so that each kind occurs.
	deck        []string
	steps, jobs int
	counts      map[string]int
	story       []string
	kept        keptJudge
	// started has the tasks whose present container was started.
	started sync.Map

	mu        sync.Mutex // guards the fields below, which the containers use
	databases map[id.ID]mounted
	snapshots map[string]savedData // by job
	saved     map[string]savedData // by backup, also after it has expired
	downloads int
}

// newDataHistory starts the database on one of three workers, and takes the first backups.
func newDataHistory(c *cluster, seed uint64) *dataHistory {
	d := &dataHistory{
		c: c, random: rand.New(rand.NewPCG(seed, 0)), lost: map[*host]loss{}, rejoined: map[*host]bool{}, date: time.Now().UTC(), counts: map[string]int{},
		plainMounts: seed%2 == 1, databases: map[id.ID]mounted{}, snapshots: map[string]savedData{}, saved: map[string]savedData{},
	}
	c.observer = d
	c.t.Cleanup(func() {
		if c.t.Failed() {
			c.t.Logf("the history:\n%s", strings.Join(d.story, "\n"))
		}
	})
	m := c.managers(1, nil)[0]
	d.production = &dataSwarm{manager: m, hosts: c.workers(3, m), replicas: 1, chosen: map[string][]rows{}}
	d.createDatabase(d.production, 1, onWorkers)
	time.Sleep(heartbeatPeriod)
	d.mustTake("first backup", func() error { return d.backUp(d.production) })
	d.states = append(d.states, m.mustBackup())
	return d
}

func (d *dataHistory) swarmOf(h *host) *dataSwarm {
	if slices.Contains(d.production.hosts, h) {
		return d.production
	}
	return d.drill
}

func (d *dataHistory) note(format string, args ...any) {
	d.story = append(d.story, "    "+fmt.Sprintf(format, args...))
}

func (d *dataHistory) count(what string) { d.counts[what]++ }

func (d *dataHistory) fail(format string, args ...any) {
	d.c.t.Helper()
	d.c.t.Errorf("broken rule: "+format, args...)
}

// errNotNow means that a step is not possible in the present state.
var errNotNow = errors.New("not now")

type dataStep struct {
	name string
	take func(*dataHistory) error
}

var dataSteps = []dataStep{
	{"backups", (*dataHistory).someBackups},
	{"backups", (*dataHistory).someBackups},
	{"restore of the latest", (*dataHistory).restoreLatest},
	{"restore of the latest", (*dataHistory).restoreLatest},
	{"restore by id", func(d *dataHistory) error { return d.someRestore(oneOf(d.random, d.repository...), d.someVolumes()) }},
	{"use", (*dataHistory).someUse},
	{"use", (*dataHistory).someUse},
	{"repeat", (*dataHistory).repeatLast},
	{"move", (*dataHistory).someMove},
	{"move", (*dataHistory).someMove},
	{"pin", (*dataHistory).somePin},
	{"removal", (*dataHistory).someRemoval},
	{"new deployment", (*dataHistory).redeploy},
	{"drill", (*dataHistory).someDrill},
	{"loss of a host", (*dataHistory).someLoss},
	{"backup of a lost host", (*dataHistory).lateBackup},
	{"return of a host", (*dataHistory).someReturn},
	{"return of a host", (*dataHistory).someReturn},
	{"rejoin", func(d *dataHistory) error { d.rejoin(d.someHost()); return nil }},
	{"restore of the swarm", (*dataHistory).someSwarmRestore},
}

func (d *dataHistory) run() {
	for range dataRounds {
		for _, i := range d.random.Perm(len(dataSteps)) {
			if step := dataSteps[i]; d.take(step.name, func() error { return step.take(d) }) == nil {
				d.count(step.name)
			}
			if d.random.IntN(4) == 0 {
				d.states = append(d.states, d.production.manager.mustBackup())
			}
		}
	}
}

// take takes a step, lets the databases write, and checks the rules.
func (d *dataHistory) take(name string, step func() error) error {
	d.story = append(d.story, fmt.Sprintf("%d: %s", d.steps+1, name))
	err := step()
	if errors.Is(err, errNotNow) {
		d.story = d.story[:len(d.story)-1]
		return err
	}
	d.steps++
	d.count("steps")
	d.planned = interrupt{}
	time.Sleep(heartbeatPeriod)
	d.write()
	d.checkSwarm(d.production)
	if d.drill != nil {
		d.checkSwarm(d.drill)
	}
	d.checkCopies()
	d.checkKeptTasks()
	if err != nil {
		d.note("failed: %v", err)
	}
	if d.c.t.Failed() {
		d.note("copies: %v", copiesOn(d.production.hosts...))
		d.c.t.FailNow()
	}
	return err
}

func (d *dataHistory) mustTake(name string, step func() error) {
	d.c.t.Helper()
	if err := d.take(name, step); err != nil {
		d.c.t.Fatalf("%s: %v", name, err)
	}
}

// whileStopped runs commands between "ctl service scale db=0" and "db=1".
func (d *dataHistory) whileStopped(s *dataSwarm, commands func() error) error {
	d.scale(s, 0)
	time.Sleep(time.Second)
	defer d.scale(s, 1)
	return commands()
}

// carelessly is whileStopped in production, but sometimes the operator forgets to stop the database, and often a command is interrupted.
func (d *dataHistory) carelessly(commands func() error) error {
	if d.random.IntN(8) == 0 {
		d.note("the database is not stopped")
		return commands()
	}
	if d.random.IntN(5) < 2 && len(d.reachable(d.production)) > 1 {
		if len(d.deck) == 0 {
			d.deck = slices.Clone(interruptKinds)
			d.random.Shuffle(len(d.deck), func(i, j int) { d.deck[i], d.deck[j] = d.deck[j], d.deck[i] })
		}
		d.planned, d.deck = interrupt{kind: d.deck[0], entries: oneOf[int32](d.random, 0, 1, 1, 1, 2)}, d.deck[1:]
	}
	return d.whileStopped(d.production, commands)
}

func (d *dataHistory) someHost() *host { return oneOf(d.random, d.reachable(d.production)...) }

func (d *dataHistory) someVolumes() []string {
	if d.random.IntN(6) == 0 {
		return []string{oneOf(d.random, databaseVolumes...)}
	}
	return databaseVolumes
}

// someCopies returns a copy of each volume that one host has. accepts chooses among the names on its disk.
func (d *dataHistory) someCopies(accepts func(copyName, volume string) bool) (found []place) {
	all := copiesOn(d.reachable(d.production)...)
	if len(all) == 0 {
		return nil
	}
	onHost := copiesOn(oneOf(d.random, all...).host)
	for _, name := range d.someVolumes() {
		if fitting := slices.DeleteFunc(slices.Clone(onHost), func(p place) bool { return !accepts(p.name, name) }); len(fitting) > 0 {
			found = append(found, oneOf(d.random, fitting...))
		}
	}
	return found
}

func (d *dataHistory) backUpOften(s *dataSwarm) error {
	for range 1 + d.random.IntN(2*keepDays) {
		if err := d.backUp(s); err != nil {
			return err
		}
		d.write()
	}
	return nil
}

func (d *dataHistory) someBackups() error { return d.backUpOften(d.production) }

func (d *dataHistory) restoreLatest() error {
	names := d.someVolumes()
	found := d.candidates(names)
	if len(found) == 1 {
		d.checkLatest(found[0], names)
	} else {
		d.count("restore that asks")
	}
	return d.someRestore(oneOf(d.random, found...), names)
}

func (d *dataHistory) someRestore(b backupspec.Backup, names []string) error {
	to := d.someHost()
	d.last = func() error {
		d.note("restore %v from %.8s on %s", names, b.ID, to.name)
		return d.restore(d.production, b, names, to)
	}
	return d.carelessly(d.last)
}

func (d *dataHistory) someUse() error {
	copies := d.someCopies(func(copyName, volume string) bool { return volumespec.FormerName(copyName) == volume })
	if len(copies) == 0 {
		return errNotNow
	}
	d.last = func() error {
		for _, p := range copies {
			d.note("use %v", p)
			if err := d.use(p); err != nil {
				return err
			}
		}
		return nil
	}
	return d.carelessly(d.last)
}

func (d *dataHistory) repeatLast() error {
	if d.last == nil {
		return errNotNow
	}
	return d.carelessly(d.last)
}

// someMove prefers a host without a copy, and otherwise often follows the hint to remove the copy there.
func (d *dataHistory) someMove() error {
	inUse := d.inUse(d.production)
	others := slices.DeleteFunc(d.reachable(d.production), func(h *host) bool { return h == inUse["db"].host })
	if len(inUse) == 0 || len(others) == 0 {
		return errNotNow
	}
	to, makesRoom := oneOf(d.random, others...), d.random.IntN(4) > 0
	return d.carelessly(func() error {
		for _, name := range databaseVolumes {
			target := place{to, name}
			if inUse[name] == target {
				continue
			}
			if makesRoom && target.rows() != "" {
				d.note("remove %v: %v", target, d.remove(target))
			}
			d.note("move %s to %s", name, to.name)
			if err := d.move(name, to); err != nil {
				return err
			}
		}
		return nil
	})
}

func (d *dataHistory) somePin() error {
	copies := d.someCopies(func(copyName, volume string) bool { return copyName == volume })
	if len(copies) == 0 {
		return errNotNow
	}
	return d.whileStopped(d.production, func() (err error) {
		for _, p := range copies {
			d.note("pin %v", p)
			err = errors.Join(err, d.pin(p))
		}
		return err
	})
}

// someRemoval can name the copy in use, which the managers must refuse.
func (d *dataHistory) someRemoval() error {
	copies := copiesOn(d.reachable(d.production)...)
	if len(copies) == 0 {
		return errNotNow
	}
	p := oneOf(d.random, copies...)
	d.note("remove %v", p)
	return d.remove(p)
}

// someDrill restores a backup in another swarm, which then saves to the repository of production.
func (d *dataHistory) someDrill() error {
	if d.drill == nil {
		h := d.c.host("drill")
		d.drill = &dataSwarm{manager: h, hosts: []*host{h}, chosen: map[string][]rows{}}
		h.init(nil)
		h.awaitReady(d.drill.hosts)
		d.createDatabase(d.drill, 0)
	}
	s, b := d.drill, oneOf(d.random, d.repository...)
	if err := d.whileStopped(s, func() error { return d.restore(s, b, databaseVolumes, s.manager) }); err != nil {
		d.c.t.Fatalf("restore in the drill: %v", err)
	}
	return d.backUpOften(s)
}

// someLoss prefers the host of the database.
func (d *dataHistory) someLoss() error {
	if len(d.reachable(d.production)) < 2 {
		return errNotNow
	}
	h, how := d.inUse(d.production)["db"].host, oneOf(d.random, cutOff, cutOff, switchedOff)
	if h == nil {
		h = d.someHost()
	}
	d.note("%s is %s", h.name, how)
	d.lose(h, how)
	return nil
}

// lateBackup cuts off the host of the database during a backup. The backup ends after a restore on another host.
func (d *dataHistory) lateBackup() error {
	s := d.production
	h := d.inUse(s)["db"].host
	if h == nil || len(d.runningOn(h)) == 0 || len(d.reachable(s)) < 2 {
		return errNotNow
	}
	d.note("%s is %s", h.name, cutOff)
	d.lose(h, cutOff)
	if err := d.restore(s, oneOf(d.random, d.candidates(databaseVolumes)...), databaseVolumes, d.someHost()); err != nil {
		return err
	}
	if err := d.backUp(s); err != nil {
		return err
	}
	d.write()
	d.store(snapshotOf(d.runningOn(h)[0]))
	return nil
}

func (d *dataHistory) someReturn() error {
	away := slices.DeleteFunc(slices.Clone(d.production.hosts), func(h *host) bool { return d.lost[h] == "" })
	if len(away) == 0 {
		return errNotNow
	}
	h := oneOf(d.random, away...)
	d.note("%s returns", h.name)
	d.bringBack(h)
	return nil
}

func (d *dataHistory) someSwarmRestore() error {
	d.restoreSwarm(oneOf(d.random, d.states[max(0, len(d.states)-2):]...))
	d.states = [][]byte{d.production.manager.mustBackup()}
	return nil
}
