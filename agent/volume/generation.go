package volume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A disk can return to a snapshot, and its volumes then look as they always did. So each pinned volume has a counter, its
// generation, and the managers store the highest value. Data with a lower value is older. Two rules make that exact:
//
//   - The node reports only a value that is on its disk, so a power failure cannot lower the counter.
//   - The counter rises only after the node has compared it with the value of the managers, so older data does not catch up.
//
// The counter has its own file, because version 0.4 drops unknown fields when it rewrites the record.

const (
	generationFile = "generation.json"
	// generationPeriod is how often the counter rises while a container has the volume. It also rises when a task gets or
	// leaves the volume.
	generationPeriod = time.Minute
	// connectionPoll is how often a counter that is due waits for the managers again.
	connectionPoll = 2 * time.Second
)

// generationRecord is the content of generationFile.
type generationRecord struct {
	Format     int    `json:"format"`
	Generation uint64 `json:"generation"`
}

// pinnedData identifies a directory with pinned data. The id alone does not, because the leftover of a move has the same.
type pinnedData struct{ name, id string }

// generations is what the process knows of the counters.
type generations struct {
	wake chan struct{} // capacity 1: KeepGenerations has work

	mu sync.Mutex // guards the fields below; held for memory only
	// expected has the lowest values that current data can have: those of the managers, or later ones of this process.
	expected map[pinnedData]uint64
	// synced has the values that are known to be on the disk.
	synced map[pinnedData]uint64
	// due has the names of the volumes whose counters must rise.
	due map[string]bool
}

func newGenerations() *generations {
	return &generations{wake: make(chan struct{}, 1), expected: make(map[pinnedData]uint64), due: make(map[string]bool)}
}

func (g *generations) expect(data pinnedData, value uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.expected[data] = value
}

func (g *generations) setDue(name string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.due[name] = true
}

// takeDue returns the names in due, and empties it.
func (g *generations) takeDue() map[string]bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	due := g.due
	g.due = make(map[string]bool)
	return due
}

// ExpectGenerations receives the generations that the managers know. With complete, they know no others. It does not block.
func (m *Manager) ExpectGenerations(volumes []*dispatchv1.AssignedVolume, complete bool) {
	g := m.generations
	g.mu.Lock()
	defer g.mu.Unlock()
	if complete {
		clear(g.expected)
		wait.Notify(g.wake)
	}
	for _, v := range volumes {
		if x, err := id.FromBytes(v.GetId()); err == nil {
			g.expected[pinnedData{v.GetName(), x.String()}] = v.GetGeneration()
		}
	}
}

// markUse lets the counter of a volume rise soon. A task does not wait for that, so a full disk does not keep it from starting.
func (m *Manager) markUse(name string) {
	m.generations.setDue(name)
	wait.Notify(m.generations.wake)
}

// readGeneration returns the counter of a volume. It is 0 if the file is missing or damaged, because that proves nothing about the data.
func (m *Manager) readGeneration(name string) (uint64, error) {
	data, err := os.ReadFile(m.path(name, generationFile))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	var r generationRecord
	if err != nil || json.Unmarshal(data, &r) != nil {
		return 0, err
	}
	return r.Generation, nil
}

// compareGeneration returns the counter of the data, and the lowest value that it may have.
func (m *Manager) compareGeneration(data pinnedData) (has, expected uint64, err error) {
	m.generations.mu.Lock()
	expected = m.generations.expected[data] // before the file, which can rise meanwhile
	m.generations.mu.Unlock()
	has, err = m.readGeneration(data.name)
	return has, expected, err
}

func isOlder(has, expected uint64) bool { return has != 0 && has < expected }

// olderData is the reason why no task gets a volume with a lower counter.
const olderData = "its data is older than the swarm last saw, as after a return to a snapshot of the disk"

// checkGeneration returns an error if a volume has older data.
func (m *Manager) checkGeneration(name string, r record) error {
	has, expected, err := m.compareGeneration(pinnedData{name, r.ID})
	if err != nil || !isOlder(has, expected) {
		return err
	}
	wait.Notify(m.generations.wake) // the managers must learn the value, so that the next task waits
	return taskstate.Reject(fmt.Errorf("%s; to continue with that data: ctl volume use NODE/%s", olderData, name))
}

// raiseGeneration writes a counter that is higher than the present one, and than above. The caller holds the lock of the volume.
func (m *Manager) raiseGeneration(name string, r record, above uint64) error {
	if !r.guardsData() {
		return nil
	}
	has, err := m.readGeneration(name)
	if err != nil {
		return err
	}
	next := generationRecord{Format: recordFormat, Generation: max(has, above) + 1}
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	dir, err := os.OpenRoot(m.path(name))
	if err != nil {
		return err
	}
	return errors.Join(durable.WriteFile(dir, generationFile, append(text, '\n')), dir.Close())
}

// resetGeneration makes data the current one under a name, whatever this process has expected there before.
func (m *Manager) resetGeneration(name string, r record) {
	m.generations.expect(pinnedData{name, r.ID}, 0)
	wait.Notify(m.generations.wake)
}

// Generations returns the counters of the pinned volumes, ordered by name. It leaves out a value that may not be on the
// disk yet. Changed receives a value after a change.
func (m *Manager) Generations() (out []*modelv1.VolumeGeneration) {
	names, _ := m.names() // KeepGenerations logs the error
	m.generations.mu.Lock()
	synced := m.generations.synced // it is replaced, and never changed
	m.generations.mu.Unlock()
	for _, name := range names {
		r, _ := m.read(name)
		value, isSynced := synced[pinnedData{name, r.ID}]
		x, err := id.Parse(r.ID)
		if !isSynced || err != nil {
			continue
		}
		if has, err := m.readGeneration(name); err == nil && has == value { // otherwise another directory can have got the name
			out = append(out, &modelv1.VolumeGeneration{Id: x.Bytes(), Name: name, Generation: value})
		}
	}
	return out
}

// KeepGenerations raises the counters until ctx ends. connected reports whether the node has a session, whose first message
// ExpectGenerations has received. stop must end the tasks that run on older data, as after a snapshot that includes the memory.
func (m *Manager) KeepGenerations(ctx context.Context, connected func() bool, stop func(volume id.ID, reason string), log *slog.Logger) {
	period := time.NewTicker(generationPeriod)
	defer period.Stop()
	for isPeriod, failed := false, false; ; {
		pass := generationPass{Manager: m, mayRaise: connected(), isPeriod: isPeriod, stop: stop}
		err := pass.run(ctx)
		if err != nil && !failed && ctx.Err() == nil {
			log.Warn("writing the generation of a volume failed, a return to a recent snapshot may go unnoticed", slog.Any("err", err))
		}
		isPeriod, failed = false, err != nil
		for waits := true; waits; {
			var poll <-chan time.Time
			if pass.postponed {
				poll = time.After(connectionPoll)
			}
			select {
			case <-ctx.Done():
				return
			case <-m.generations.wake:
				waits = false
			case <-period.C:
				waits, isPeriod = false, true
			case <-poll:
				waits = !connected()
			}
		}
	}
}

// A generationPass is one look at the counters of all volumes.
type generationPass struct {
	*Manager
	mayRaise, isPeriod bool
	stop               func(volume id.ID, reason string)
	// postponed is true if a counter is due, and waits for the managers.
	postponed bool
}

func (p *generationPass) run(ctx context.Context) error {
	names, err := p.names()
	if err != nil {
		return err
	}
	g := p.generations
	due, synced := g.takeDue(), make(map[pinnedData]uint64)
	var errs []error
	for _, name := range names {
		r, err := p.read(name)
		if err != nil || !r.guardsData() { // tasks get the error
			continue
		}
		data := pinnedData{name, r.ID}
		if err := p.advance(ctx, data, due[name]); err != nil {
			g.setDue(name)
			errs = append(errs, fmt.Errorf("volume %s: %w", name, err))
		}
		if value, err := p.sync(data); err == nil {
			synced[data] = value
		} else if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("volume %s: %w", name, err))
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !maps.Equal(synced, g.synced) {
		g.synced = synced
		wait.Notify(p.changed)
	}
	return errors.Join(errs...)
}

// advance raises the counter of current data that tasks use, and stops the tasks of older data.
func (p *generationPass) advance(ctx context.Context, data pinnedData, isDue bool) error {
	has, expected, err := p.compareGeneration(data)
	if err != nil {
		return err
	}
	if x, err := id.Parse(data.id); err == nil && isOlder(has, expected) {
		p.stop(x, "volume "+data.name+": "+olderData)
		return nil
	}
	if !isDue && p.isPeriod {
		isDue, err = p.runsWith(data.name)
	}
	if err != nil || !isDue {
		return err
	}
	if !p.mayRaise {
		p.postponed = true
		p.generations.setDue(data.name)
		return nil
	}
	locking, stop := context.WithTimeout(ctx, recordTimeout)
	defer stop()
	leave, err := p.locks.Lock(locking, data.name)
	if err != nil { // a move can have the lock for hours
		p.generations.setDue(data.name)
		return ctx.Err()
	}
	defer leave()
	r, _ := p.read(data.name)
	if r.ID != data.id { // deleted or renamed in the meantime
		return nil
	}
	if err := p.raiseGeneration(data.name, r, expected); err != nil {
		return err
	}
	p.generations.expect(data, max(has, expected)+1) // the disk can also return while the daemon runs
	return nil
}

// sync returns the counter of the data after it has reached the disk. A write that has failed, or that an earlier process has
// not finished, can have left a value that is visible but not durable.
func (p *generationPass) sync(data pinnedData) (uint64, error) {
	has, err := p.readGeneration(data.name)
	p.generations.mu.Lock()
	last, isKnown := p.generations.synced[data]
	p.generations.mu.Unlock()
	if err != nil || isKnown && has == last {
		return has, err
	}
	dir, err := os.OpenRoot(p.path(data.name))
	if err != nil {
		return 0, err
	}
	return has, errors.Join(durable.SyncDir(dir), dir.Close())
}
