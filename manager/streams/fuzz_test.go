package streams

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// oneMessage is the connection of an agent that sends one message.
type oneMessage struct {
	dispatchv1.Streams_ConnectServer
	message *dispatchv1.ConnectRequest
}

func (m oneMessage) RecvMsg(to any) error {
	encoded, err := rpc.Encode(m.message)
	if err != nil {
		return err
	}
	return encoded.Decode(to)
}

// FuzzAgentMessages checks that a manager reads any message of an agent, and that an error of the
// agent never looks like a result.
func FuzzAgentMessages(f *testing.F) {
	f.Add([]byte{}, []byte(nil), []byte{})
	f.Add([]byte("\x12\x05fault"), []byte(nil), num(1).Bytes())
	f.Add([]byte(nil), []byte("\x08\x05\x12\x05fault"), []byte("short"))
	f.Fuzz(func(t *testing.T, data, failure, stream []byte) {
		if data == nil {
			data = []byte{} // a message without both fields is skipped
		}
		if len(failure) == 0 {
			failure = nil // as gRPC decodes it
		}
		s := &Stream{node: &modelv1.Node{}, ctx: t.Context(), conn: oneMessage{message: &dispatchv1.ConnectRequest{Data: data, Error: failure}}}
		if err := s.Recv(&localv1.CheckNetworkResponse{}); failure != nil && err == nil {
			t.Errorf("the error %x looks like a result", failure)
		}
		if str, err := New(Config{}).answer(stream, id.New()); err == nil {
			t.Errorf("id %x answers the stream %v, but there is none", stream, str)
		}
	})
}
