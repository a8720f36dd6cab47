package rpc

import (
	"encoding/binary"
	"slices"

	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// An Encoded is a message that stays in the buffers of gRPC, so that a manager can relay it without a copy. Give a pointer to it to
// RecvMsg and SendMsg of any stream. SendMsg and Decode leave it empty. The zero value is the empty message.
type Encoded struct{ buffers mem.BufferSlice }

// DataField is the number of the field data in the messages that carry the bytes of streams and archives.
const DataField = 2

// Encode encodes m, which is a protobuf message or an *Encoded.
func Encode(m any) (*Encoded, error) {
	buffers, err := streamCodec.Marshal(m)
	return &Encoded{buffers}, err
}

// Decode stores the message in m, which is a protobuf message or an *Encoded.
func (e *Encoded) Decode(m any) error {
	buffers := e.take()
	defer buffers.Free()
	return streamCodec.Unmarshal(buffers, m)
}

// Reader returns the bytes of the message, and leaves it empty.
func (e *Encoded) Reader() *mem.Reader {
	buffers := e.take()
	defer buffers.Free()
	return buffers.Reader()
}

func (e *Encoded) take() (buffers mem.BufferSlice) {
	buffers, e.buffers = e.buffers, nil
	return buffers
}

// Wrap makes the message the value of a field of the type bytes, in a message without other fields.
func (e *Encoded) Wrap(field protowire.Number) *Encoded {
	head := protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.BytesType), uint64(e.buffers.Len())) //nolint:gosec // not negative
	e.buffers = slices.Insert(e.buffers, 0, mem.Buffer(mem.SliceBuffer(head)))
	return e
}

// Unwrap undoes Wrap. It returns false, and changes nothing, unless the field is all that the message has.
func (e *Encoded) Unwrap(field protowire.Number) bool {
	var buffer [2 * binary.MaxVarintLen64]byte
	head := buffer[:e.buffers.CopyTo(buffer[:])]
	number, kind, tagBytes := protowire.ConsumeTag(head)
	if tagBytes < 0 || number != field || kind != protowire.BytesType {
		return false
	}
	size, sizeBytes := protowire.ConsumeVarint(head[tagBytes:])
	skip := tagBytes + sizeBytes
	if sizeBytes < 0 || size != uint64(e.buffers.Len()-skip) { //nolint:gosec // not negative
		return false
	}
	for i, b := range e.buffers {
		if skip > 0 {
			n := min(skip, b.Len())
			e.buffers[i], skip = b.Slice(n, b.Len()), skip-n
			b.Free()
		}
	}
	return true
}

// codec is gRPC's codec for protobuf, which also passes an *Encoded.
type codec struct{ encoding.CodecV2 }

var streamCodec = codec{encoding.GetCodecV2(grpcproto.Name)}

func (c codec) Marshal(m any) (mem.BufferSlice, error) {
	if e, is := m.(*Encoded); is {
		return e.take(), nil
	}
	return c.CodecV2.Marshal(m)
}

func (c codec) Unmarshal(data mem.BufferSlice, m any) error {
	if e, is := m.(*Encoded); is {
		data.Ref() // the caller frees its own reference
		e.buffers = slices.Clone(data)
		return nil
	}
	return c.CodecV2.Unmarshal(data, m)
}

// maxPooledBuffer limits the buffers that gRPC reuses, in bytes. Larger messages are rare.
const maxPooledBuffer = 1 << 20

type boundedPool struct{ mem.BufferPool }

func (p boundedPool) Put(buffer *[]byte) {
	if cap(*buffer) <= maxPooledBuffer {
		p.BufferPool.Put(buffer)
	}
}

// gRPC allows both settings only in an init function. Its own pool has no size between 32 KiB and 1 MiB, and clears the whole buffer
// for each message. The parts of copies and logs are a little larger than 32 or 64 KiB.
func init() {
	encoding.RegisterCodecV2(streamCodec)
	experimental.SetDefaultBufferPool(boundedPool{mem.NewTieredBufferPool(256, 4<<10, 16<<10, 32<<10, 36<<10, 68<<10, 132<<10, 260<<10, maxPooledBuffer)})
}
