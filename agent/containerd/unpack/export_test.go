package unpack

// The limits of the package.
const (
	LayersAtOnce  = memoryBudget / layerMemory
	MinEarlyBytes = minEarlyBytes
)

// HasAllMemory reports whether no layer has a part of the budget. It takes the budget.
func (u *Unpacker) HasAllMemory() bool { return u.memory.TryAcquire(memoryBudget) }
