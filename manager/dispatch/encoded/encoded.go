// Package encoded encodes a message once for all sessions that send it.
package encoded

import (
	"google.golang.org/protobuf/proto"
)

// Message returns a message of the same type that contains m as unknown fields, so that each
// session only copies the encoding. It returns m if m cannot be encoded: then the stream fails
// with the same error.
func Message[M proto.Message](m M) M {
	encoding, err := proto.Marshal(m)
	if err != nil {
		return m
	}
	out := m.ProtoReflect().New()
	out.SetUnknown(encoding)
	if same, ok := out.Interface().(M); ok {
		return same
	}
	return m
}
