package control

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"

	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNodeAnswersContainNoTokenHashAndNoUserNames(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	n := proto.CloneOf(w.snapshot().Node(num(1)))
	n.TokenHash, n.JoinedFrom = []byte("hash of a token"), "192.0.2.7"
	n.Wait = &modelv1.RenewalWait{Reason: "its certificate has ended", DecidedBy: "user:alice"}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}})
	one, err1 := w.GetNode(w.Ctx(), &controlv1.GetNodeRequest{Ref: "dev01"})
	all, err2 := w.ListNodes(w.Ctx(), &controlv1.ListNodesRequest{})
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	for _, got := range []*modelv1.Node{one.GetNode().GetNode(), all.GetNodes()[0].GetNode()} {
		if len(got.GetTokenHash()) > 0 || got.GetWait().GetDecidedBy() != "" {
			t.Errorf("got token hash %q and user %q, want both hidden", got.GetTokenHash(), got.GetWait().GetDecidedBy())
		}
		want := proto.CloneOf(w.snapshot().Node(num(1)))
		want.TokenHash, want.Wait.DecidedBy = nil, ""
		if !proto.Equal(got, want) {
			t.Errorf("got %v, want all other fields: %v", got, want)
		}
	}
}

// TestHiddenFieldsOfPublicRecords checks which fields are hidden. It fails for a
// new field until redact.go or the expected list contains it.
func TestHiddenFieldsOfPublicRecords(t *testing.T) {
	t.Parallel()
	cluster, node := &modelv1.Cluster{}, &modelv1.Node{}
	fillIn(cluster.ProtoReflect())
	fillIn(node.ProtoReflect())
	for _, tt := range []struct {
		all, shown proto.Message
		want       []string
	}{
		{cluster, publicCluster(cluster), []string{
			"condemnation.by", "condemnation.known_access", "condemnation.nodes.exposure", "condemned.known_access", "condemned.nodes.exposure",
			"condemned.stragglers", "former_leases", "history_index", "longest_lease",
			"manager_token", "previous_manager_token", "previous_worker_token",
			"root.ancestors", "root.external.auth_key", "root.key", "root.last.stragglers", "root.rotation.by",
			"root.rotation.from.external.auth_key", "root.rotation.from.key",
			"root.rotation.to.external.auth_key", "root.rotation.to.key", "service_ca.roots.private_key", "service_ca.token_keys.private_key",
			"unlock_key", "unlock_key_reservation", "worker_token",
		}},
		{node, publicNode(node), []string{"description.images", "description.unpinned_volumes", "lease_ended", "secrets", "token_hash", "volumes_index", "wait.decided_by"}},
	} {
		hidden := missingFields(tt.all.ProtoReflect(), tt.shown.ProtoReflect(), "")
		slices.Sort(hidden)
		if diff := cmp.Diff(tt.want, hidden); diff != "" {
			t.Errorf("hidden fields of %T (-want +got):\n%s", tt.all, diff)
		}
	}
}

// fillIn sets every field of m, and adds one element to each list.
func fillIn(m protoreflect.Message) {
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		value := func(fresh func() protoreflect.Value) protoreflect.Value {
			switch f.Kind() {
			case protoreflect.MessageKind:
				v := fresh()
				fillIn(v.Message())
				return v
			case protoreflect.BytesKind:
				return protoreflect.ValueOfBytes([]byte("x"))
			case protoreflect.StringKind:
				return protoreflect.ValueOfString("x")
			case protoreflect.BoolKind:
				return protoreflect.ValueOfBool(true)
			case protoreflect.EnumKind:
				return protoreflect.ValueOfEnum(1)
			case protoreflect.Uint32Kind:
				return protoreflect.ValueOfUint32(1)
			case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
				return protoreflect.ValueOfUint64(1)
			}
			return protoreflect.ValueOfInt64(1)
		}
		switch {
		case f.IsMap():
			entry := protoreflect.ValueOfString("x")
			switch f.MapValue().Kind() {
			case protoreflect.BytesKind:
				entry = protoreflect.ValueOfBytes([]byte("x"))
			case protoreflect.Int64Kind:
				entry = protoreflect.ValueOfInt64(1)
			}
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("x").MapKey(), entry)
		case f.IsList():
			list := m.Mutable(f).List()
			list.Append(value(list.NewElement))
		default:
			m.Set(f, value(func() protoreflect.Value { return m.NewField(f) }))
		}
	}
}

// missingFields returns the paths of the fields that are set in all and not in shown.
func missingFields(all, shown protoreflect.Message, path string) (paths []string) {
	all.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		name := path + string(f.Name())
		switch {
		case !shown.Has(f):
			paths = append(paths, name)
		case f.Kind() != protoreflect.MessageKind || f.IsMap():
		case f.IsList():
			paths = append(paths, missingFields(v.List().Get(0).Message(), shown.Get(f).List().Get(0).Message(), name+".")...)
		default:
			paths = append(paths, missingFields(v.Message(), shown.Get(f).Message(), name+".")...)
		}
		return true
	})
	return paths
}
