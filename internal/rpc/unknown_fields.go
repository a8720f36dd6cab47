package rpc

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A manager cannot read the option "ignorable" of a field that it does not know. So such
// fields have these numbers, and no other field has them.
const firstIgnorable, lastIgnorable = 1000, 1999

const newerClientHint = FeatureLevelHint + "; or use a client with the version of the managers"

// refuseUnknown returns an error if a request of the control API has a field or a value of an
// enum that this version does not know. Otherwise the leader would make another change than
// the client has asked for, and report success.
//
// Only the leader calls it: other managers forward unknown fields unchanged. It accepts all
// requests of other services, because nodes are upgraded in any order.
func refuseUnknown(method string, req proto.Message) error {
	if !strings.HasPrefix(method, "/"+controlv1.Control_ServiceDesc.ServiceName+"/") {
		return nil
	}
	return protorange.Range(req.ProtoReflect(), func(p protopath.Values) error {
		var unknown string
		switch v := p.Index(-1).Value.Interface().(type) {
		case protoreflect.Message:
			unknown = unknownField(v)
		case protoreflect.EnumNumber:
			unknown = unknownValue(p.Path, v)
		}
		if unknown == "" {
			return nil
		}
		return Refuse(Errorf(errdefs.ErrFailedPrecondition, "%s: the client is newer than the manager, which does not know %s",
			path.Base(method), unknown), newerClientHint)
	})
}

// unknownField names the first unknown field of m that a manager must not ignore, or returns "". A field with a reserved
// number is older than this version: a stored object can have it, and clients send it back with their changes.
func unknownField(m protoreflect.Message) string {
	for rest := m.GetUnknown(); len(rest) > 0; {
		number, _, size := protowire.ConsumeField(rest)
		isIgnorable := firstIgnorable <= number && number <= lastIgnorable
		if size < 0 || !isIgnorable && !m.Descriptor().ReservedRanges().Has(number) {
			return fmt.Sprintf("field %d of %s", number, m.Descriptor().FullName())
		}
		rest = rest[size:]
	}
	return ""
}

// unknownValue names the value at the end of a path if its enum does not have it, or returns "".
func unknownValue(at protopath.Path, n protoreflect.EnumNumber) string {
	for _, step := range slices.Backward(at) {
		field := step.FieldDescriptor()
		if field == nil {
			continue // the index in a list, or the key in a map
		}
		if field.IsMap() {
			field = field.MapValue()
		}
		if enum := field.Enum(); enum.Values().ByNumber(n) == nil && !enum.ReservedRanges().Has(n) {
			return fmt.Sprintf("value %d of %s", n, enum.FullName())
		}
		break
	}
	return ""
}
