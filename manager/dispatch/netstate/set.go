package netstate

import (
	"hash/maphash"
	"slices"
)

// A networkSet has the objects of one scope. It never changes. Versions of a set share the
// buckets without a change, so comparing two of them costs little more than their difference.
// Nil is the empty set.
type networkSet struct {
	buckets [64][]networkSlot
	objects int
}

// A networkSlot has the hash of an object's key, so that a search reads few objects.
type networkSlot struct {
	hash   uint64
	object *networkObject
}

var networkSeed = maphash.MakeSeed()

// bucketOf returns the hash of a key and the number of its bucket.
func bucketOf(k objectKey) (hash uint64, bucket int) {
	hash = maphash.Comparable(networkSeed, k)
	return hash, int(hash % uint64(len(networkSet{}.buckets))) //nolint:gosec // less than the number of buckets
}

// find returns the object with the key, or nil.
func (s *networkSet) find(k objectKey) *networkObject {
	if s == nil {
		return nil
	}
	hash, i := bucketOf(k)
	return findSlot(s.buckets[i], hash, k)
}

// hasOther reports whether the set has an object with another key.
func (s *networkSet) hasOther(k objectKey) bool {
	return s != nil && (s.objects > 1 || s.find(k) == nil)
}

func findSlot(bucket []networkSlot, hash uint64, k objectKey) *networkObject {
	for _, v := range bucket {
		if v.hash == hash && v.object.key == k {
			return v.object
		}
	}
	return nil
}

// with returns the set in which o is the object with the key. Nil removes the object.
func (s *networkSet) with(k objectKey, o *networkObject) *networkSet {
	next := &networkSet{}
	if s != nil {
		*next = *s
	}
	hash, i := bucketOf(k)
	bucket := slices.Clone(next.buckets[i])
	at := slices.IndexFunc(bucket, func(v networkSlot) bool { return v.hash == hash && v.object.key == k })
	switch {
	case at < 0 && o == nil:
		return s
	case at < 0:
		bucket = append(bucket, networkSlot{hash, o})
		next.objects++
	case o != nil:
		bucket[at].object = o
	default:
		bucket = slices.Delete(bucket, at, at+1)
		next.objects--
	}
	if next.objects == 0 {
		return nil
	}
	next.buckets[i] = bucket
	return next
}

// changes calls yield for each object that differs in now. The object is nil in a set that does
// not have it.
func (s *networkSet) changes(now *networkSet, yield func(was, o *networkObject)) {
	if s == now {
		return
	}
	var empty networkSet
	if s == nil {
		s = &empty
	}
	if now == nil {
		now = &empty
	}
	for i := range s.buckets {
		changedSlots(s.buckets[i], now.buckets[i], yield)
	}
}

// changedSlots compares two versions of a bucket, in which most slots have the same place.
func changedSlots(old, now []networkSlot, yield func(was, o *networkObject)) {
	if len(old) == len(now) && (len(old) == 0 || &old[0] == &now[0]) {
		return
	}
	for len(old) > 0 && len(now) > 0 && old[0] == now[0] {
		old, now = old[1:], now[1:]
	}
	for len(old) > 0 && len(now) > 0 && old[len(old)-1] == now[len(now)-1] {
		old, now = old[:len(old)-1], now[:len(now)-1]
	}
	for _, v := range old {
		if o := findSlot(now, v.hash, v.object.key); o != v.object {
			yield(v.object, o)
		}
	}
	for _, v := range now {
		if findSlot(old, v.hash, v.object.key) == nil {
			yield(nil, v.object)
		}
	}
}
