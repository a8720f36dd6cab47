package store

import (
	"encoding/binary"
	"iter"
	"slices"
	"unsafe"

	"github.com/tidwall/btree"
)

// An order is one sort order of a table: the primary key or an index.
type order[T any] struct {
	// less is a strict total order; the primary key breaks ties.
	less func(a, b T) bool
	// holds reports whether the order contains an object. Nil means all objects.
	holds func(T) bool
	// rank is a numeric prefix of the sort key: a lower rank sorts first. The tree stores
	// it next to the object, so a search reads the object, usually from uncached memory,
	// only if ranks are equal. Nil means that all ranks are equal.
	rank func(T) uint64
}

// entry is an object in a tree. It has no type parameter, so that all tables share one instance of the tree's code. The compiler
// repeats each instance in every package that imports this one, which takes about ten seconds with one for each table.
// An interface in place of the pointer would make the trees half as large again.
type entry struct {
	rank uint64
	obj  unsafe.Pointer
}

// entry returns the entry of v, which is a pointer (see newTable).
func (o order[T]) entry(v T) entry {
	e := entry{obj: *(*unsafe.Pointer)(unsafe.Pointer(&v))}
	if o.rank != nil {
		e.rank = o.rank(v)
	}
	return e
}

// objectOf returns the object of an entry of a table[T], and nil for the zero entry.
func objectOf[T any](e entry) T { return *(*T)(unsafe.Pointer(&e.obj)) }

// before reports whether a sorts before b.
func (o order[T]) before(a, b entry) bool {
	if a.rank != b.rank {
		return a.rank < b.rank
	}
	return o.less(objectOf[T](a), objectOf[T](b))
}

// rankOf returns the first eight bytes of b as a rank, padded with zeros.
func rankOf(b []byte) uint64 {
	if len(b) >= 8 {
		return binary.BigEndian.Uint64(b)
	}
	var head [8]byte
	copy(head[:], b)
	return binary.BigEndian.Uint64(head[:])
}

// A table keeps the objects of one kind in one copy-on-write tree per order, the primary
// one first. A published table is read-only. To write, take a cheap copy with fork.
//
// Invariant: each object is exactly once in the tree of every order that contains it.
type table[T any] struct {
	orders []order[T]
	trees  []*btree.BTreeG[entry]
	// visible selects the objects that exist for readers, see where. Nil means all.
	visible func(T) bool
}

// newTable returns an empty table. Its signature ensures that all tables hold pointers, as entry requires.
func newTable[Object any](orders ...order[*Object]) table[*Object] {
	t := table[*Object]{orders: orders}
	for _, o := range orders {
		// Readers share trees that are read-only, so the trees need no locks. A writer
		// copies each tree node on its path: half the default degree saves a tenth of the
		// CPU time of a small transaction.
		t.trees = append(t.trees, btree.NewBTreeGOptions(o.before, btree.Options{Degree: 16, NoLocks: true}))
	}
	return t
}

// fork returns a writable copy; t does not change. Concurrent forks of one table are not
// allowed, because IsoCopy writes to the tree. Concurrent readers are allowed.
func (t table[T]) fork() table[T] {
	f := table[T]{orders: t.orders, trees: slices.Clone(t.trees)}
	for i, tree := range f.trees {
		f.trees[i] = tree.IsoCopy()
	}
	return f
}

// where returns a table for reading that has only some objects of t. It shares the trees of t.
func (t table[T]) where(visible func(T) bool) table[T] {
	t.visible = visible
	return t
}

func (t table[T]) hides(e entry) bool { return t.visible != nil && !t.visible(objectOf[T](e)) }

// len returns the number of objects.
func (t table[T]) len() (n int) {
	if t.visible == nil {
		return t.trees[0].Len()
	}
	for range t.all() {
		n++
	}
	return n
}

// get returns the object with the primary key of probe.
func (t table[T]) get(probe T) (T, bool) {
	e, ok := t.trees[0].Get(t.orders[0].entry(probe))
	if ok && t.hides(e) {
		e, ok = entry{}, false
	}
	return objectOf[T](e), ok
}

// min returns the first object of an order.
func (t table[T]) min(by int) (T, bool) {
	e, ok := t.trees[by].Min()
	return objectOf[T](e), ok
}

// set adds v and replaces the object with the same primary key.
func (t table[T]) set(v T) (old T, had bool) {
	recordHash(v)
	was, had := t.trees[0].Set(t.orders[0].entry(v))
	old = objectOf[T](was)
	for i, o := range t.orders[1:] {
		tree := t.trees[i+1]
		if had && o.contains(old) && (!o.contains(v) || o.less(old, v) || o.less(v, old)) {
			tree.Delete(o.entry(old))
		}
		if o.contains(v) {
			tree.Set(o.entry(v))
		}
	}
	return old, had
}

// delete removes the object with the primary key of probe.
func (t table[T]) delete(probe T) (old T, had bool) {
	was, had := t.trees[0].Delete(t.orders[0].entry(probe))
	if !had {
		return old, false
	}
	old = objectOf[T](was)
	for i, o := range t.orders[1:] {
		if o.contains(old) {
			t.trees[i+1].Delete(o.entry(old))
		}
	}
	return old, true
}

func (o order[T]) contains(v T) bool { return o.holds == nil || o.holds(v) }

// all walks the table in primary order.
func (t table[T]) all() iter.Seq[T] {
	return func(yield func(T) bool) {
		t.trees[0].Scan(func(e entry) bool { return t.hides(e) || yield(objectOf[T](e)) })
	}
}

// run walks one order, from the first object not less than from, while in returns true.
func (t table[T]) run(by int, from T, in func(T) bool) iter.Seq[T] {
	return func(yield func(T) bool) {
		t.trees[by].Ascend(t.orders[by].entry(from), func(e entry) bool { return in(objectOf[T](e)) && (t.hides(e) || yield(objectOf[T](e))) })
	}
}
