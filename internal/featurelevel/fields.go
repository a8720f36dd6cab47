package featurelevel

import (
	"cmp"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Need is a setting that works only from a feature level on.
type Need struct {
	Level uint32
	// Title names the setting for users. It fits in "TITLE needs feature level 7".
	Title string
}

// Needs returns the settings in m that need a level above the floor, the highest level first. It leaves out ignorable
// fields, and does not search messages that have the type of a message in skip.
func Needs(m proto.Message, skip ...proto.Message) []Need {
	s := search{skip: skip}
	s.message(m.ProtoReflect(), "")
	slices.SortStableFunc(s.needs, func(a, b Need) int { return cmp.Compare(b.Level, a.Level) })
	return s.needs
}

// Highest returns the first result of [Needs], or the zero value if there is none.
func Highest(m proto.Message, skip ...proto.Message) Need {
	if needs := Needs(m, skip...); len(needs) > 0 {
		return needs[0]
	}
	return Need{}
}

// Declared returns the option "level" of a field, or 0.
func Declared(f protoreflect.FieldDescriptor) uint32 {
	return proto.GetExtension(f.Options(), modelv1.E_Level).(uint32)
}

// DeclaredByValue returns the option "value_level" of a value of an enum, or 0.
func DeclaredByValue(v protoreflect.EnumValueDescriptor) uint32 {
	return proto.GetExtension(v.Options(), modelv1.E_ValueLevel).(uint32)
}

// needOf returns the need that f declares. prefix is the path of the message that contains f.
func needOf(f protoreflect.FieldDescriptor, prefix string) Need {
	return Need{
		Level: Declared(f),
		Title: cmp.Or(proto.GetExtension(f.Options(), modelv1.E_Title).(string), "the setting "+prefix+string(f.Name())),
	}
}

// A search collects the needs of a message and of the messages in it.
type search struct {
	skip  []proto.Message
	needs []Need
}

// message adds the needs of m. prefix is the path of m, such as "update.".
func (s *search) message(m protoreflect.Message, prefix string) {
	if slices.ContainsFunc(s.skip, func(o proto.Message) bool { return o.ProtoReflect().Descriptor() == m.Descriptor() }) {
		return
	}
	for _, f := range relevantFields(m.Descriptor()) {
		if !m.Has(f) {
			continue
		}
		if !f.IsList() {
			s.value(f, m.Get(f), prefix)
			continue
		}
		list := m.Get(f).List()
		for i := range list.Len() {
			s.value(f, list.Get(i), prefix)
		}
	}
	if t, ok := m.Interface().(*modelv1.TaskTemplate); ok {
		s.needs = append(s.needs, valueNeeds(t)...)
	}
}

// value adds the needs of one value of f. It does not search maps, because no map in a request contains messages or enums.
func (s *search) value(f protoreflect.FieldDescriptor, v protoreflect.Value, prefix string) {
	if Declared(f) > Floor {
		s.add(needOf(f, prefix))
	}
	switch {
	case f.IsMap():
	case f.Message() != nil:
		s.message(v.Message(), prefix+string(f.Name())+".")
	case f.Enum() != nil:
		// The validation of the request refuses a number that the enum does not have.
		if known := f.Enum().Values().ByNumber(v.Enum()); known != nil && DeclaredByValue(known) > Floor {
			need := needOf(f, prefix)
			need.Level = DeclaredByValue(known)
			need.Title = cmp.Or(proto.GetExtension(known.Options(), modelv1.E_ValueTitle).(string), "the value "+string(known.Name()))
			s.add(need)
		}
	}
}

// add adds a need once, although several elements of a list can have it.
func (s *search) add(n Need) {
	if !slices.Contains(s.needs, n) {
		s.needs = append(s.needs, n)
	}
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
		canRaise := Declared(f) > Floor || f.Message() != nil || f.Enum() != nil
		if canRaise && !proto.GetExtension(f.Options(), modelv1.E_Ignorable).(bool) {
			all = append(all, f)
		}
	}
	relevant.Store(m, all)
	return all
}
