package rpc

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestTheMessagesWithBytesHaveThemInDataField(t *testing.T) {
	for _, m := range []proto.Message{
		&dispatchv1.ConnectRequest{}, &dispatchv1.ConnectResponse{}, &controlv1.CopyToRequest{}, &controlv1.CopyFromResponse{}, &controlv1.LoadImageRequest{},
	} {
		if got := m.ProtoReflect().Descriptor().Fields().ByName("data").Number(); got != DataField {
			t.Errorf("%T: data has the number %d, want %d", m, got, DataField)
		}
	}
}

// FuzzEncoded checks Wrap and Unwrap against the protobuf library, for a message that has arrived in two frames.
func FuzzEncoded(f *testing.F) {
	for _, m := range []*dispatchv1.ConnectRequest{
		{}, {Data: []byte{}}, {Data: bytes.Repeat([]byte("x"), 5000)}, {Error: []byte("x")}, {Data: []byte("x"), Error: []byte("y")},
	} {
		message, _ := proto.Marshal(m)
		f.Add(message, uint(2))
	}
	f.Add([]byte("\x12\x05x"), uint(0))
	f.Fuzz(func(t *testing.T, message []byte, cut uint) {
		cut %= uint(len(message)) + 1
		pool := mem.DefaultBufferPool()
		e := &Encoded{mem.BufferSlice{mem.Copy(message[:cut], pool), mem.Copy(message[cut:], pool)}}
		var want, got dispatchv1.ConnectRequest
		invalid := proto.Unmarshal(message, &want) != nil
		alone, _ := proto.Marshal(&dispatchv1.ConnectRequest{Data: want.Data})
		if !e.Unwrap(DataField) {
			if want.Data != nil && slices.Equal(alone, message) || !slices.Equal(e.buffers.Materialize(), message) {
				t.Errorf("%x was not unwrapped, and is now %x", message, e.buffers.Materialize())
			}
			return
		}
		if invalid || !slices.Equal(e.buffers.Materialize(), want.GetData()) {
			t.Fatalf("%x was unwrapped to %x, want %x", message, e.buffers.Materialize(), want.GetData())
		}
		if err := e.Wrap(DataField).Decode(&got); err != nil || !proto.Equal(&got, &want) {
			t.Errorf("wrapped again: %v, %v; want %v", &got, err, &want)
		}
	})
}
