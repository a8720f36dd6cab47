package containerd

import (
	"context"
	"runtime"
	"sync"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/keylock"
)

// minSlots is the least number of slots, because some operations may wait for a slow disk or a file
// system of the network.
const minSlots = 8

// slots limits how many operations of one kind run at the same time. After the boot of a host all its
// tasks start at once, and all stop when a service is removed. Without a limit, each operation takes longer
// than containerd's clients wait, and all of them have to begin again.
type slots chan struct{}

func newSlots() slots { return make(slots, max(minSlots, 2*runtime.GOMAXPROCS(0))) }

// do runs f when a slot is free. It returns the error of ctx if that ends before.
func (s slots) do(ctx context.Context, f func() error) error {
	select {
	case s <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-s }()
	return f()
}

// fairSlots gives free slots to the waiting services in turn, so that a single task does not wait for all tasks of a large service.
type fairSlots struct {
	slots slots
	next  keylock.Locks // by service; only the holder waits for a slot
}

// do runs f when it is the turn of the service and a slot is free. It returns the error of ctx if that ends before.
func (s *fairSlots) do(ctx context.Context, service id.ID, f func() error) error {
	leave, err := s.next.Lock(ctx, service.String())
	if err != nil {
		return err
	}
	leave = sync.OnceFunc(leave)
	defer leave()
	return s.slots.do(ctx, func() error {
		leave()
		return f()
	})
}
