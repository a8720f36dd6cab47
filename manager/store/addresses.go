package store

import (
	"bytes"
	"cmp"
	"iter"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AddressQuarantine is the log time for which a released address gets no new holder. Packets
// for the former holder may still arrive in that time. Apply depends on it, so another value must wait for a higher
// feature level.
const AddressQuarantine = time.Minute

// OnlyContinues reports whether the node of a task may continue its container, but must not start a new one. In the state
// that a restore has replaced, the task can have ended and another one can have got its addresses. That container still
// uses them until its node has connected. A task that ran is never started again: its report would not replace the stored one.
// The task of a one-off job can have run since the backup.
func (s *Snapshot) OnlyContinues(t *Task) bool {
	if t.CreatedIndex > s.Cluster().GetHistoryIndex() {
		return false
	}
	return len(t.Attachments) > 0 || t.Observed == taskstate.Running || s.Service(t.Service).GetOneOff() != nil
}

// An Attachment is the address of a task or service in a network.
type Attachment struct {
	Network id.ID
	// Address is an IPv4 address.
	Address [4]byte
}

// Addr returns the address.
func (a Attachment) Addr() netip.Addr { return netip.AddrFrom4(a.Address) }

// Proto returns a as a protobuf message.
func (a Attachment) Proto() *modelv1.Attachment {
	return &modelv1.Attachment{Network: a.Network.Bytes(), Address: a.Address[:]}
}

// AttachmentsFromProto converts attachments. An address of another length becomes zero;
// apply refuses it.
func AttachmentsFromProto(all []*modelv1.Attachment) []Attachment {
	if len(all) == 0 {
		return nil
	}
	out := make([]Attachment, len(all))
	for i, a := range all {
		out[i].Network = id.Of(a.GetNetwork())
		if len(a.GetAddress()) == len(out[i].Address) {
			out[i].Address = [4]byte(a.GetAddress())
		}
	}
	return out
}

func attachmentsToProto(all []Attachment) []*modelv1.Attachment {
	if len(all) == 0 {
		return nil
	}
	out := make([]*modelv1.Attachment, len(all))
	for i, a := range all {
		out[i] = a.Proto()
	}
	return out
}

func sameAttachments(a, b []*modelv1.Attachment) bool {
	return slices.EqualFunc(a, b, func(a, b *modelv1.Attachment) bool { return proto.Equal(a, b) })
}

// An AddressHolder is an address of a network that no other task or service can get.
//
// Invariant: each address of each network has at most one holder.
type AddressHolder struct {
	Attachment
	// Owner is the task or service that has the address, or had it until ReleasedAt.
	Owner id.ID
	// ReleasedAt is the log time of the release; 0 while the owner has the address.
	ReleasedAt int64
}

// Free reports whether another task or service can get the address at a log time.
func (h *AddressHolder) Free(now int64) bool {
	return h.ReleasedAt != 0 && now >= h.ReleasedAt+int64(AddressQuarantine)
}

func addressOrders() []order[*AddressHolder] {
	byAddress := func(a, b *AddressHolder) int {
		return cmp.Or(id.Compare(a.Network, b.Network), bytes.Compare(a.Address[:], b.Address[:]))
	}
	return []order[*AddressHolder]{
		{
			less: func(a, b *AddressHolder) bool { return byAddress(a, b) < 0 },
			rank: func(h *AddressHolder) uint64 { return rankOf(h.Network[:]) },
		},
		{
			less: func(a, b *AddressHolder) bool {
				return cmp.Or(cmp.Compare(a.ReleasedAt, b.ReleasedAt), byAddress(a, b)) < 0
			},
			holds: func(h *AddressHolder) bool { return h.ReleasedAt != 0 },
		},
	}
}

// holdAddresses records that owner has the addresses. An address that another owner has, or had
// until a minute ago, causes a Conflict.
func (s *state) holdAddresses(owner id.ID, all []Attachment) *Conflict {
	for _, a := range all {
		if s.network(a.Network[:]) == nil {
			return conflictf(KindNetwork, a.Network.Bytes(), "does not exist, %s cannot have an address in it", owner)
		}
		if a.Addr().IsUnspecified() {
			return conflictf(KindNetwork, a.Network.Bytes(), "has no address without a value")
		}
		h, held := s.addresses.get(&AddressHolder{Attachment: a})
		if held && h.Owner != owner && !h.Free(s.now) {
			return conflictf(KindNetwork, a.Network.Bytes(), "has given the address %s to %s", a.Addr(), h.Owner)
		}
		put(s, &s.addresses, &AddressHolder{Attachment: a, Owner: owner}, Change{})
	}
	return nil
}

// releaseAddresses records that owner no longer has the addresses.
func (s *state) releaseAddresses(owner id.ID, all []Attachment) {
	for _, a := range all {
		if h, held := s.addresses.get(&AddressHolder{Attachment: a}); held && h.Owner == owner && h.ReleasedAt == 0 {
			put(s, &s.addresses, &AddressHolder{Attachment: a, Owner: owner, ReleasedAt: max(s.now, 1)}, Change{})
		}
	}
}

// dropReleasedAddresses makes the addresses free that were released long enough ago.
func (s *state) dropReleasedAddresses() {
	for {
		h, ok := s.addresses.min(addressByRelease)
		if !ok || !h.Free(s.now) {
			return
		}
		drop(s, &s.addresses, h, Change{})
	}
}

// setHolders adds the addresses of an owner from a snapshot.
func (s *state) setHolders(owner id.ID, all []Attachment) {
	for _, a := range all {
		s.addresses.set(&AddressHolder{Attachment: a, Owner: owner})
	}
}

// encodeAddresses writes the released addresses. Those in use are part of their owners.
func encodeAddresses(e *encoder, s *state) {
	each(e, s.addresses.run(addressByRelease, &AddressHolder{}, func(*AddressHolder) bool { return true }), func(h *AddressHolder) *logv1.Record {
		return &logv1.Record{Record: &logv1.Record_ReleasedAddress{ReleasedAddress: &logv1.ReleasedAddress{Attachment: h.Proto(), Owner: h.Owner.Bytes(), At: h.ReleasedAt}}}
	})
}

// AddressHolders walks the addresses of a network that have a holder, in ascending order. It
// includes released addresses: the next entry removes those that are free by then.
func (s *Snapshot) AddressHolders(network id.ID) iter.Seq[*AddressHolder] {
	return s.state.addresses.run(0, &AddressHolder{Attachment: Attachment{Network: network}},
		func(h *AddressHolder) bool { return h.Network == network })
}
