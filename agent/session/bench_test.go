package session

import (
	"encoding/binary"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// encoder is a stream that encodes each sent message, as gRPC does, and discards it.
type encoder struct {
	grpc.BidiStreamingClient[dispatchv1.SessionRequest, dispatchv1.SessionResponse]
	bytes int
}

func (e *encoder) Send(m *dispatchv1.SessionRequest) error {
	data, err := proto.Marshal(m)
	e.bytes = len(data)
	return err
}

// BenchmarkSend measures reports of a hundred tasks from Report to their acknowledgement:
// through the outbox and into one message.
func BenchmarkSend(b *testing.B) {
	const tasks = 100
	ms := &managerStream{client: &Client{outbox: newOutbox()}}
	s := &encoder{}
	w := writer{session: ms, stream: s}
	status := &modelv1.TaskStatus{State: modelv1.TaskState_TASK_STATE_RUNNING, AgentAt: 1_700_000_000_000_000_000}
	var ids [tasks]id.ID
	for i := range ids {
		binary.BigEndian.PutUint64(ids[i][8:], uint64(i+1))
	}
	b.ReportAllocs()
	for b.Loop() {
		for _, task := range ids {
			ms.client.outbox.put(task, status)
		}
		if err := w.write(&dispatchv1.SessionRequest{}); err != nil {
			b.Fatal(err)
		}
		if n := len(ms.client.outbox.acknowledged(w.cursor)); n != tasks {
			b.Fatalf("%d states were acknowledged, want %d", n, tasks)
		}
		ms.batches = ms.batches[:0] // as the acknowledgement does
	}
	b.ReportMetric(float64(s.bytes)/tasks, "B-sent/task")
}
