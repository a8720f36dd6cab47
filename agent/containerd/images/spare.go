package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// defaultCleanupAbove replaces CleanupAbove in the limit for spare images while the cleanup is off.
	defaultCleanupAbove = 85
	// retryGain is by how many percent of the disk the free space must have grown before the Store tries an image again that
	// did not fit. Each attempt downloads until the disk is at its limit.
	retryGain = 1
)

// spares contains the images that the node keeps for services on other nodes. It is only in memory: the managers send the list
// with each session. The zero value is ready to use.
type spares struct {
	mu    sync.Mutex // guards the fields below
	names map[string]bool
	// tooLarge contains the images that did not fit, each with the disk usage in percent at the start of that pull.
	tooLarge map[string]int
}

// KeepSpares replaces the list of spare images. The cleanup removes them only if it does not suffice to remove unused images.
func (s *Store) KeepSpares(names []string) {
	s.spares.mu.Lock()
	defer s.spares.mu.Unlock()
	s.spares.names = make(map[string]bool, len(names))
	for _, name := range names {
		s.spares.names[name] = true
	}
	maps.DeleteFunc(s.spares.tooLarge, func(name string, _ int) bool { return !s.spares.names[name] })
}

func (s *Store) isSpare(name string) bool {
	s.spares.mu.Lock()
	defer s.spares.mu.Unlock()
	return s.spares.names[name]
}

// PullSpare pulls an image so that a task of the service can later start without the registry. auth may be nil.
//
// The pull does not start or continue while a task pulls another image: the error is then [exec.ErrTaskPulls]. It also ends if the disk
// is above the limit for spare images and no unused image is left to remove: the error is then [exec.ErrNoRoom].
func (s *Store) PullSpare(ctx context.Context, ref string, service id.ID, auth *modelv1.RegistryAuth) error {
	return s.pullSpare(ctx, ref, service, auth, s.scarcerUsage)
}

// pullSpare is PullSpare with a function that returns the usage of the disk.
func (s *Store) pullSpare(ctx context.Context, ref string, service id.ID, auth *modelv1.RegistryAuth, usage diskUsage) error {
	ctx = s.runtime.WithNamespace(ctx)
	if s.pullsOtherThan(ref) {
		return exec.ErrTaskPulls
	}
	usedBefore, err := s.makeRoom(ctx, usage)
	if err != nil {
		return err
	}
	if s.spares.wasTooLarge(ref, usedBefore) {
		return s.tooLargeError()
	}
	release, err := s.LockImage(ctx, ref)
	if err != nil {
		return err
	}
	defer release()
	yieldToTasks := func() error {
		if s.pullsOtherThan(ref) {
			return exec.ErrSpareYielded
		}
		return nil
	}
	// Each check has its own watcher, because the removal of an image can take seconds.
	err = watched(ctx, diskInterval, yieldToTasks, func(ctx context.Context) error {
		hasRoom := func() error { _, err := s.makeRoom(ctx, usage); return err }
		return watched(ctx, diskInterval, hasRoom, func(ctx context.Context) error {
			img, pulled, err := s.pullMissing(ctx, ref, auth)
			if err == nil {
				err = checkPlatform(ctx, img)
			}
			if err != nil {
				return err
			}
			return s.checkAccess(ctx, img, service, auth, pulled)
		})
	})
	if errors.Is(err, exec.ErrNoRoom) {
		s.spares.markTooLarge(ref, usedBefore)
		return s.tooLargeError()
	}
	return err
}

// pullsOtherThan reports whether another image than ref is being pulled. A task that needs ref shares the download instead.
func (s *Store) pullsOtherThan(ref string) bool { return s.pulls.runsOtherThan(ref + " ") }

// spareLimit returns the disk usage in percent up to which the node pulls spare images. The margin keeps a spare image from
// starting the cleanup that would remove it.
func (s *Store) spareLimit() int {
	return max(0, cmp.Or(s.cfg.CleanupAbove, defaultCleanupAbove)-cleanupMargin)
}

func (s *Store) tooLargeError() error {
	return fmt.Errorf("%w: with the image, the disk would be more than %d %% full", exec.ErrNoRoom, s.spareLimit())
}

// makeRoom removes unused images while the disk is above the limit for spare images, and returns the usage in percent. Otherwise a
// node that has run for long would never have room, because the cleanup keeps its disk just above that limit.
func (s *Store) makeRoom(ctx context.Context, usage diskUsage) (used int, err error) {
	used, err = percentUsed(ctx, usage)
	if err != nil || used <= s.spareLimit() {
		return used, err
	}
	if s.cfg.CleanupAbove != 0 {
		removable, err := s.removableImages(ctx)
		if err != nil {
			return used, err
		}
		removable = slices.DeleteFunc(removable, func(img *localv1.Image) bool { return worth(img) != unusedImage })
		if used, err = s.removeWhileFull(ctx, removable, used, usage); err != nil || used <= s.spareLimit() {
			return used, err
		}
	}
	return used, fmt.Errorf("%w: the disk is more than %d %% full", exec.ErrNoRoom, s.spareLimit())
}

func (s *spares) wasTooLarge(name string, used int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, tried := s.tooLarge[name]
	return tried && used >= before-retryGain
}

func (s *spares) markTooLarge(name string, used int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.tooLarge == nil {
		s.tooLarge = make(map[string]int)
	}
	s.tooLarge[name] = used
}
