package manager

import "github.com/skep-project/skep/manager/store"

// withObserver returns an observer that calls first and then second, which may be nil.
func withObserver(first, second store.Observer) store.Observer {
	if second == nil {
		return first
	}
	return observerPair{first, second}
}

type observerPair struct{ first, second store.Observer }

// Published implements store.Observer.
func (p observerPair) Published(before, after *store.Snapshot, changes []store.Change) {
	p.first.Published(before, after, changes)
	p.second.Published(before, after, changes)
}

// Restored implements store.Observer.
func (p observerPair) Restored(now *store.Snapshot) {
	p.first.Restored(now)
	p.second.Restored(now)
}
