//go:build invariants

package store

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/invariant"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// invariantsEnabled reports whether the build has the tag invariants.
const invariantsEnabled = true

// recordedHashes holds the field hashes of each object at the time it was stored. It is never
// emptied; only tests use this build.
var recordedHashes sync.Map

// fieldHashes maps the numbers of the set fields of a message to hashes of their values.
type fieldHashes map[protowire.Number][sha256.Size]byte

// recordHash records the field hashes of v when the store takes ownership of it.
func recordHash[T any](v T) {
	if m := message(v); m != nil {
		recordedHashes.Store(any(v), hashFields(m))
	}
}

// verifyHash verifies that v has not changed since recordHash, because all readers share it. c is
// the change that replaces or deletes v. It panics with the names of changed fields,
// without values, because an object may contain a secret.
func verifyHash[T any](v T, c Change) {
	was, ok := recordedHashes.Load(any(v))
	if !ok {
		return
	}
	m := message(v)
	if fields := changedFields(m, was.(fieldHashes), hashFields(m)); len(fields) > 0 {
		invariant.Check(false, "an object of the store was changed after it was put: %s %s of version %d: %s",
			kindName(c.Kind), keyName(c.Kind, c.Key), versionOf(m), strings.Join(fields, ", "))
	}
}

// message returns v as a protobuf message. It returns nil for the rows that the store derives
// from other objects: the task count of a service, the holder of an address and the mount of a volume.
func message(v any) proto.Message {
	switch v := v.(type) {
	case *Task:
		return v.Proto()
	case *serviceTasks, *AddressHolder, *volumeMount:
		return nil
	}
	m, ok := v.(proto.Message)
	invariant.Check(ok, "a %T is not an object of the store", v)
	return m
}

func hashFields(m proto.Message) fieldHashes {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	invariant.Check(err == nil, "encode %T: %v", m, err)
	fields := make(map[protowire.Number][]byte)
	for len(data) > 0 {
		number, _, n := protowire.ConsumeField(data)
		invariant.Check(n > 0, "the encoding of %T is not a valid message", m)
		fields[number] = append(fields[number], data[:n]...)
		data = data[n:]
	}
	out := make(fieldHashes, len(fields))
	for number, raw := range fields {
		out[number] = sha256.Sum256(raw)
	}
	return out
}

// changedFields returns the names of the changed fields, ordered by field number.
func changedFields(m proto.Message, was, is fieldHashes) (names []string) {
	numbers := maps.Clone(was)
	maps.Copy(numbers, is)
	for _, n := range slices.Sorted(maps.Keys(numbers)) {
		if was[n] == is[n] {
			continue
		}
		if f := m.ProtoReflect().Descriptor().Fields().ByNumber(n); f != nil {
			names = append(names, string(f.Name()))
		} else {
			names = append(names, fmt.Sprintf("field %d", n))
		}
	}
	return names
}

// versionOf returns the version of m.
func versionOf(m proto.Message) uint64 {
	switch m := m.(type) {
	case *modelv1.Task:
		return m.GetDecidedIndex()
	case *modelv1.Claim:
		return m.GetVersion()
	case interface{ GetMeta() *modelv1.Meta }:
		return m.GetMeta().GetVersion()
	}
	return 0
}
