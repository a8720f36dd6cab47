package images

import (
	"context"
	"sync"
)

// LockImage prevents the removal of an image until the caller calls release. It waits while the image is being removed. The
// image need not exist yet.
func (s *Store) LockImage(ctx context.Context, ref string) (release func(), err error) {
	return s.locks.use(ctx, ref)
}

// imageLocks prevents the removal of images from which containers are being created. The
// zero value is ready to use.
type imageLocks struct {
	mu       sync.Mutex // guards the fields below; held for memory only
	users    map[string]int
	removing map[string]chan struct{} // closed when the image has been removed
}

// use locks an image for the creation of a container until the caller calls release. It
// waits while the image is being removed.
func (l *imageLocks) use(ctx context.Context, ref string) (release func(), err error) {
	for {
		removed := l.tryUse(ref)
		if removed == nil {
			return func() { l.release(ref) }, nil
		}
		select {
		case <-removed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// tryUse returns nil if it has locked the image, or else a channel that is closed when
// the removal is over.
func (l *imageLocks) tryUse(ref string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if removed := l.removing[ref]; removed != nil {
		return removed
	}
	if l.users == nil {
		l.users = map[string]int{}
	}
	l.users[ref]++
	return nil
}

func (l *imageLocks) release(ref string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.users[ref]--; l.users[ref] == 0 {
		delete(l.users, ref)
	}
}

// remove locks an image for its removal until the caller calls done. It returns false if
// the image is in use or another caller removes it.
func (l *imageLocks) remove(ref string) (done func(), ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.users[ref] > 0 || l.removing[ref] != nil {
		return nil, false
	}
	if l.removing == nil {
		l.removing = map[string]chan struct{}{}
	}
	removed := make(chan struct{})
	l.removing[ref] = removed
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.removing, ref)
		close(removed)
	}, true
}
