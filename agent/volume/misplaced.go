package volume

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A task is checked often while a command can wait for it, and less often later. The pause between two checks is the
// age of the task divided by checkShare, within these limits.
const (
	minCheckPause, maxCheckPause = 500 * time.Millisecond, 30 * time.Second
	checkShare                   = 20
	// misplacedAfter is how long the data must be misplaced. A program that fills both volumes begins with one of them.
	misplacedAfter = 2 * time.Second
	// maxCountedFiles limits the files that show whether a program still fills a volume. With more, it counts as finished.
	maxCountedFiles = 100_000
	// lockPatience is how long a check waits for the lock of a volume. The next check tries again.
	lockPatience = 50 * time.Millisecond
)

// Findings returns the running tasks that have filled a VOLUME of their image while a named volume is empty, and the last
// deletions of written data. The caller must not change them. Findings does not wait for the disk.
func (m *Manager) Findings() ([]*modelv1.MisplacedData, *dispatchv1.VolumeDeletions) {
	return *cmp.Or(m.misplaced.Load(), new([]*modelv1.MisplacedData)), m.deletions.message()
}

// FindingsChanged returns a channel that receives a value after a change of Findings.
func (m *Manager) FindingsChanged() <-chan struct{} { return m.news }

// A suspect is the volume that a running task has got for a VOLUME of its image, beside named volumes.
type suspect struct {
	task id.ID
	// record has only those named volumes in Owner.Beside that were empty at the last check.
	record
	seen, due time.Time
	// filled is the time of the first of the successive checks that have found data in the volume, or zero.
	filled time.Time
	// files is the last number of files in the volume, if it has a named volume below it.
	files uint64
	found *modelv1.MisplacedData
}

// watchMisplaced checks the suspects until ctx ends. Without one, it sleeps until a task gets or leaves a volume.
func (m *Manager) watchMisplaced(ctx context.Context) {
	suspects := m.findSuspects(nil)
	for {
		var due <-chan time.Time
		if next := m.checkSuspects(ctx, suspects, time.Now()); !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
			return
		case <-due:
		case <-m.suspectsChanged:
			suspects = m.findSuspects(suspects)
		}
	}
}

// findSuspects returns the suspects by the name of the volume. Those in known keep their state.
func (m *Manager) findSuspects(known map[string]*suspect) map[string]*suspect {
	names, _ := m.names() // tidy reports the error
	all := make(map[string]*suspect)
	for _, name := range names {
		r, err := m.read(name)
		if err != nil || len(r.Owner.Beside) == 0 {
			continue
		}
		users, _ := m.users(name) // the volume is being kept or deleted
		if runs, _ := m.runsWith(name); runs && len(users) > 0 {
			all[name] = cmp.Or(known[name], &suspect{task: users[0], record: r})
		}
	}
	return all
}

// checkSuspects checks the suspects that are due at the time now, and publishes the result. It returns the time of the next check, or zero.
func (m *Manager) checkSuspects(ctx context.Context, suspects map[string]*suspect, now time.Time) (next time.Time) {
	var found []*modelv1.MisplacedData
	for _, name := range slices.Sorted(maps.Keys(suspects)) {
		s := suspects[name]
		if !now.Before(s.due) {
			m.check(ctx, name, s, now)
			m.storeFinding(ctx, name, s)
		}
		if s.found != nil {
			found = append(found, s.found)
		}
		if len(s.Owner.Beside) > 0 && (next.IsZero() || s.due.Before(next)) {
			next = s.due
		}
	}
	slices.SortFunc(found, func(a, b *modelv1.MisplacedData) int {
		return cmp.Or(bytes.Compare(a.GetTask(), b.GetTask()), cmp.Compare(a.GetFilled(), b.GetFilled()))
	})
	found = found[:min(len(found), volumespec.MaxMisplaced)]
	if old, _ := m.Findings(); !slices.EqualFunc(old, found, func(a, b *modelv1.MisplacedData) bool { return proto.Equal(a, b) }) {
		m.misplaced.Store(&found)
		wait.Notify(m.news)
	}
	return next
}

// check looks at the volumes of one suspect. A named volume that has had data once is not read again.
func (m *Manager) check(ctx context.Context, name string, s *suspect, now time.Time) {
	s.seen = cmp.Or(s.seen, now)
	wasFound := s.found != nil
	s.found, s.due = nil, now.Add(min(max(now.Sub(s.seen)/checkShare, minCheckPause), maxCheckPause))
	var empty []namedMount
	isIntended := false // data in a volume below the VOLUME shows that the service mounts its parts on purpose
	s.Owner.Beside = slices.DeleteFunc(s.Owner.Beside, func(named namedMount) bool {
		has, err := m.hasTaskData(ctx, named.Name)
		if err == nil && !has {
			empty = append(empty, named)
		}
		isIntended = isIntended || has && strings.HasPrefix(named.Target, s.Owner.Target+"/")
		return has
	})
	if isIntended {
		s.Owner.Beside, empty = nil, nil
	}
	if len(empty) == 0 {
		return
	}
	if has, err := m.hasTaskData(ctx, name); err != nil || !has {
		s.filled = time.Time{}
		return
	}
	// An entrypoint that copies an application into the volume can reach a named volume below it late.
	if !wasFound && strings.HasPrefix(empty[0].Target, s.Owner.Target+"/") {
		if c, _ := scan(ctx, m.path(name, dataDir), maxCountedFiles); c.Files != s.files { // the next check repeats a failed scan
			s.files, s.filled = c.Files, now
		}
	}
	if s.filled = cmp.Or(s.filled, now); now.Sub(s.filled) < misplacedAfter {
		s.due = now.Add(minCheckPause)
		return
	}
	s.found = &modelv1.MisplacedData{Task: s.task.Bytes(), Filled: s.Owner.Target, Volume: empty[0].Name, Target: empty[0].Target}
}

// storeFinding notes a new result of a check in the record, where it outlasts the task. After an error, the next check tries again.
func (m *Manager) storeFinding(ctx context.Context, name string, s *suspect) {
	isFound := s.found != nil
	if isFound == s.Owner.Misplaced {
		return
	}
	ctx, stop := context.WithTimeout(ctx, lockPatience)
	defer stop()
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return
	}
	defer leave()
	r, err := m.read(name)
	if r.Owner.Misplaced = isFound; err == nil && m.write(name, r) == nil {
		s.Owner.Misplaced = isFound
	}
}

// errBeingFilled means that an image has filled a volume during a check.
var errBeingFilled = errors.New("an image is filling the volume")

// hasTaskData reports whether a volume has data beyond that of the image. A file server counts as having some, because it can
// hang. The scan must not delay a task, so hasTaskData takes the lock only afterwards, to see that no image has filled the volume meanwhile.
func (m *Manager) hasTaskData(ctx context.Context, name string) (bool, error) {
	r, err := m.read(name)
	if err != nil {
		return false, err
	}
	if r.Options["device"] != "" && volumespec.HostPath(&modelv1.Mount{VolumeOptions: r.Options}) == "" {
		return true, nil
	}
	if now, err := m.scanSince(ctx, name, r); err != nil || !now.hasData(r.Image) {
		return false, err
	}
	ctx, stop := context.WithTimeout(ctx, lockPatience)
	defer stop()
	leave, err := m.locks.Lock(ctx, name)
	if err != nil {
		return false, err
	}
	defer leave()
	if after, err := m.read(name); err != nil || after.Image != r.Image {
		return false, cmp.Or(err, errBeingFilled)
	}
	return true, nil
}
