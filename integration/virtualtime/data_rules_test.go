package virtualtime

import (
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// The rules of a dataHistory. They compare what Skep shows and does with the files.

// pinned returns the rows of "ctl volume ls" that are in use, by name.
func (d *dataHistory) pinned(s *dataSwarm) map[string]*controlv1.VolumeView {
	ctx, stop := d.c.within(10 * time.Second)
	defer stop()
	resp, err := s.manager.control().ListVolumes(ctx, &controlv1.ListVolumesRequest{})
	if err != nil {
		d.c.t.Fatalf("list the volumes: %v", err)
	}
	found := map[string]*controlv1.VolumeView{}
	for _, v := range resp.GetVolumes() {
		if name := v.GetVolume().GetName(); v.GetPinned() {
			if found[name] != nil {
				d.fail("two copies of %s are in use: on %s and %s", name, found[name].GetNodeName(), v.GetNodeName())
			}
			found[name] = v
		}
	}
	return found
}

// inUse returns the places that "ctl volume ls" shows as in use and with their data, by name.
func (d *dataHistory) inUse(s *dataSwarm) map[string]place {
	found := map[string]place{}
	for name, v := range d.pinned(s) {
		i := slices.IndexFunc(s.hosts, func(h *host) bool { return isNode(h, v.GetNode()) })
		if i >= 0 && (v.GetFault() == "" || isOpenChoice(v)) && slices.Contains(databaseVolumes, name) {
			found[name] = place{s.hosts[i], name}
		}
	}
	return found
}

// checkChosen checks that got is data which the operator has chosen for a name, with all its rows. The caller holds d.mu.
func (d *dataHistory) checkChosen(s *dataSwarm, name string, got rows, what string) {
	if want := s.chosen[name]; got == "" || len(want) > 0 && !slices.ContainsFunc(want, got.includes) {
		d.fail("%s with %q as volume %s, want one of %q", what, got, name, want)
	}
}

// checkSwarm checks that the database runs on the data that is shown as in use, and that the operator has chosen this data.
func (d *dataHistory) checkSwarm(s *dataSwarm) {
	inUse := d.inUse(s)
	if h := inUse["db"].host; h != nil && h == inUse["wal"].host && s.isWanted() {
		for began := time.Now(); len(d.runningOn(h)) == 0 && !d.showsChoice(s); time.Sleep(time.Second) {
			if time.Since(began) > 5*time.Minute {
				s.manager.logState("db")
				d.fail("the database does not start on %s, which has both volumes", h.name)
				return
			}
		}
	}
	for _, h := range d.reachable(s) {
		for _, m := range d.runningOn(h) {
			for name, dir := range m.dirs {
				if p, ok := inUse[name]; !ok || !isSameDir(dir, p.dir()) {
					d.fail("a task runs on %s with %q as volume %s, but the list shows %v", h.name, rowsIn(dir), name, d.pinned(s)[name])
				}
			}
			d.count("task on the data in use")
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for name, p := range inUse {
		d.checkChosen(s, name, p.rows(), "the list shows "+p.host.name)
		s.chosen[name] = []rows{p.rows()} // an interrupted command has now taken effect, or never will
	}
}

// showsChoice reports whether "ctl volume ls" shows that a restored swarm has found several copies.
func (d *dataHistory) showsChoice(s *dataSwarm) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(d.pinned(s))), isOpenChoice)
}

func isOpenChoice(v *controlv1.VolumeView) bool {
	return strings.Contains(v.GetFault(), "choose a copy")
}

func isSameDir(dir *os.Root, path string) bool {
	a, errA := dir.Stat(".")
	b, errB := os.Stat(path)
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// checkCopies checks that each host still has all rows that it had after the previous step. The original of a move can be
// missing if another host has its rows. An interrupted restore can have renamed the original just before the move.
func (d *dataHistory) checkCopies() {
	now := map[place]rows{}
	for _, p := range copiesOn(d.c.hosts...) {
		now[p] = p.rows()
	}
	for was, had := range d.copies {
		isKept := slices.Contains(d.removed, was)
		for p, has := range now {
			isKept = isKept || has.includes(had) && (p.host == was.host || slices.Contains(d.moved, p.name))
		}
		if !isKept {
			d.fail("the copy %v with %q has disappeared", was, had)
		}
	}
	d.copies, d.removed, d.moved = now, nil, nil
}

// checkLatest checks the backup that a restore without an id takes for some volumes.
func (d *dataHistory) checkLatest(taken backupspec.Backup, names []string) {
	if v := d.pinned(d.production)[names[0]]; d.saved[taken.ID].isDrill && v.GetVolume().GetOrigin().GetBackup() != taken.ID {
		d.fail("a restore of %v takes the backup of a drill, with %q", names, d.saved[taken.ID].rows)
	}
	isOfProduction := func(b backupspec.Backup) bool {
		return !slices.ContainsFunc(names, func(name string) bool {
			chosen := d.production.chosen[name]
			return len(chosen) != 1 || chosen[0].lineage() != d.saved[b.ID].rows[name].lineage()
		})
	}
	for _, b := range slices.Backward(d.repository) {
		if !isOfProduction(b) {
			continue
		}
		if b.ID != taken.ID {
			d.fail("a restore of %v takes the backup with %q, want the last one of the data in use, with %q", names, d.saved[taken.ID].rows, d.saved[b.ID].rows)
		}
		d.count("latest backup of the data in use")
		return
	}
}

// checkExpired checks the backups that the run of the last backup deletes.
func (d *dataHistory) checkExpired(expired []string) {
	for _, b := range d.repository {
		if slices.Contains(expired, b.ID) && !d.mayExpire(b) {
			d.fail("the retention deletes the backup of %s with %q", b.Time.Format(time.DateTime), d.saved[b.ID].rows)
		}
	}
	isDrill := func(id string) bool { return d.saved[id].isDrill }
	if isDrill(d.repository[len(d.repository)-1].ID) {
		return
	}
	own := slices.DeleteFunc(slices.Clone(d.repository), func(b backupspec.Backup) bool { return isDrill(b.ID) })
	got, want := slices.DeleteFunc(slices.Clone(expired), isDrill), backupspec.Expired(own, keepDays)
	if !slices.Equal(got, want) {
		d.fail("production deletes the backups %.8s, but without the drills it would delete %.8s", got, want)
	}
	if len(own) < len(d.repository) && len(want) > 0 {
		d.count("retention beside a drill")
	}
}

// mayExpire states the retention in terms of lineages, for the run of the last backup.
func (d *dataHistory) mayExpire(b backupspec.Backup) bool {
	saved, run := d.saved[b.ID], d.saved[d.repository[len(d.repository)-1].ID]
	if saved.isDrill != run.isDrill {
		return false
	}
	laterDays, savedAgainThatDay := map[string]bool{}, map[string]bool{}
	for _, later := range d.repository {
		other, date := d.saved[later.ID], later.Time.Format(time.DateOnly)
		switch {
		case !later.Time.After(b.Time) || other.isDrill != run.isDrill:
		case date != b.Time.Format(time.DateOnly):
			laterDays[date] = true
		default:
			for _, name := range databaseVolumes {
				if other.rows[name].lineage() == saved.rows[name].lineage() {
					savedAgainThatDay[name] = true
				}
			}
		}
	}
	return len(laterDays) > keepDays || len(laterDays) > backupspec.RecentDays && len(savedAgainThatDay) == len(databaseVolumes)
}

// checkRestored checks the volumes after a restore of b has succeeded.
func (d *dataHistory) checkRestored(s *dataSwarm, b backupspec.Backup, names []string, to *host) {
	pinned := d.pinned(s)
	for _, name := range names {
		v, got := pinned[name], place{to, name}.rows()
		_, restored, _ := strings.Cut(string(got), "\n")
		if v == nil || !isNode(to, v.GetNode()) || v.GetVolume().GetOrigin().GetBackup() != b.ID || !rows(restored).includes(d.saved[b.ID].rows[name]) {
			d.fail("after the restore of %.8s on %s, volume %s has %q, and the list shows %v", b.ID, to.name, name, got, v)
		}
	}
}

// checkCounts checks that the histories have done each thing often enough to mean something.
func checkCounts(counts map[string]int, least int, fail func(format string, args ...any)) {
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		if counts[what] < least {
			fail("%q has happened %d times, want at least %d", what, counts[what], least)
		}
	}
}
