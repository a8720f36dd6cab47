package released

import (
	"context"
	"fmt"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/id"
	controlnodes "github.com/skep-project/skep/manager/control/nodes"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// nodes are the agents of a swarm. Each has the volume cache, and dev02 also has fast.
type nodes struct{ dev02 id.ID }

// call answers a request, with a value in every field.
func (n nodes) call(_ context.Context, node id.ID, _ dispatchv1.StreamKind, request, response proto.Message) error {
	volumes, ok := response.(*dispatchv1.ListVolumesResponse)
	if !ok {
		filled(response)
		return nil
	}
	for _, name := range []string{"cache", "fast"} {
		asked := request.(*dispatchv1.ListVolumesRequest).GetNames()
		if len(asked) > 0 && !slices.Contains(asked, name) || name == "fast" && node != n.dev02 {
			continue
		}
		v := filled(&modelv1.NodeVolume{Name: name, Labels: map[string]string{"use": "cache", "com.docker.stack.namespace": "shop"},
			Options: map[string]string{"type": "none", "o": "bind", "device": "/srv"}})
		v.Id, v.Anonymous, v.Copy = nil, false, nil
		volumes.Volumes = append(volumes.Volumes, v)
	}
	return nil
}

// openNode opens a stream to the agent of any node, which sends the usage of the requested tasks once.
func openNode(ctx context.Context, _ id.ID, kind dispatchv1.StreamKind, request proto.Message) (controlnodes.Stream, error) {
	tasks, ok := request.(*controlv1.NodeStatsRequest)
	if !ok {
		return nil, fmt.Errorf("unexpected stream %v", kind)
	}
	return &usageStream{end: ctx.Done(), tasks: tasks.GetTasks()}, nil
}

// A usageStream sends the usage of tasks twice, because clients show the difference.
type usageStream struct {
	end   <-chan struct{}
	tasks [][]byte
	sent  int64
}

func (s *usageStream) Recv(m any) error {
	if s.sent++; s.sent > 2 {
		<-s.end
		return io.EOF
	}
	usage := m.(*controlv1.NodeStatsResponse)
	for _, task := range s.tasks {
		usage.Tasks = append(usage.Tasks, filled(&controlv1.TaskUsage{Task: task, At: s.sent * 1e9}))
	}
	return nil
}

func (*usageStream) Send(any) error { return nil }
func (*usageStream) Close()         {}

// filled sets the empty fields of m, and of the messages in it, and returns m.
func filled[M proto.Message](m M) M {
	fill(m.ProtoReflect(), 0)
	return m
}

// maxDepth limits fill, because messages can contain themselves.
const maxDepth = 4

func fill(m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if depth > maxDepth || m.Has(f) || f.ContainingOneof() != nil && m.WhichOneof(f.ContainingOneof()) != nil {
			continue
		}
		switch {
		case f.IsMap():
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("x").MapKey(), m.NewField(f).Map().NewValue())
		case f.IsList():
			list := m.Mutable(f).List()
			list.Append(value(f, list.NewElement, depth))
		default:
			m.Set(f, value(f, func() protoreflect.Value { return m.NewField(f) }, depth))
		}
	}
}

// value returns a value of the type of f that is not the zero value.
func value(f protoreflect.FieldDescriptor, empty func() protoreflect.Value, depth int) protoreflect.Value {
	switch f.Kind() {
	case protoreflect.MessageKind:
		v := empty()
		fill(v.Message(), depth+1)
		return v
	case protoreflect.StringKind:
		return protoreflect.ValueOfString("x")
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes(make([]byte, id.Size))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(1)
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(1)
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(1)
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(1)
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(1)
	default:
		return empty()
	}
}
