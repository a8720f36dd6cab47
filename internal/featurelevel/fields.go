package featurelevel

import (
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// OfFields returns the highest level that the set fields of m declare with the option "level", and the path of the first
// such field, for example "update.no_prepare". The path is empty for the first level.
func OfFields(m proto.Message) (level uint32, path string) {
	level, message := First, m.ProtoReflect()
	for _, f := range relevantFields(message.Descriptor()) {
		if !message.Has(f) {
			continue
		}
		if own := Declared(f); own > level {
			level, path = own, string(f.Name())
		}
		for _, part := range messagesIn(f, message.Get(f)) {
			if inner, rest := OfFields(part); inner > level {
				level, path = inner, string(f.Name())+"."+rest
			}
		}
	}
	return level, path
}

// relevant has the results of relevantFields by their argument, because options are slow to read.
var relevant sync.Map

// relevantFields returns the fields that can raise the level of a message, in the order of their declaration.
func relevantFields(m protoreflect.MessageDescriptor) (all []protoreflect.FieldDescriptor) {
	if known, ok := relevant.Load(m); ok {
		return known.([]protoreflect.FieldDescriptor)
	}
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if (Declared(f) > First || f.Message() != nil && !f.IsMap()) && !proto.GetExtension(f.Options(), modelv1.E_Ignorable).(bool) {
			all = append(all, f)
		}
	}
	relevant.Store(m, all)
	return all
}

// Declared returns the option "level" of a field, or 0.
func Declared(f protoreflect.FieldDescriptor) uint32 {
	return proto.GetExtension(f.Options(), modelv1.E_Level).(uint32)
}

// messagesIn returns the messages in the value of a field. No map of a service contains any.
func messagesIn(f protoreflect.FieldDescriptor, v protoreflect.Value) (all []proto.Message) {
	switch {
	case f.Message() == nil, f.IsMap():
	case f.IsList():
		for i := range v.List().Len() {
			all = append(all, v.List().Get(i).Message().Interface())
		}
	default:
		all = append(all, v.Message().Interface())
	}
	return all
}
