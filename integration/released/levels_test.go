package released

import (
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/version"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// levels has the feature level of each release.
var levels = map[string]uint32{
	"5b875d3": featurelevel.First, "dafcc251": featurelevel.Second, "v0.1.0": featurelevel.Third, "v0.2.0": featurelevel.Fourth,
	"v0.3.0": featurelevel.Fifth, "b260977a": featurelevel.Fifth, "v0.4.0": featurelevel.Sixth,
}

// TestANewFieldOfARequestDeclaresAFeatureLevel checks that each field and each value of an enum that a release lacks has a level
// above that of the release. Otherwise a manager or agent of that release could get the field, and would ignore it.
func TestANewFieldOfARequestDeclaresAFeatureLevel(t *testing.T) {
	eachRelease(t, func(r release) {
		level, known := levels[filepath.Base(r.dir)]
		if !known {
			r.Fatal("add the feature level of this release to the test")
		}
		today := controlv1.File_skep_control_v1_control_proto.Services().ByName("Control")
		released, err := r.protos().FindDescriptorByName(today.FullName())
		if err != nil {
			r.Fatal(err)
		}
		c := levelCheck{r, level, map[protoreflect.FullName]bool{}}
		for i := range today.Methods().Len() {
			method := today.Methods().Get(i)
			if was := released.(protoreflect.ServiceDescriptor).Methods().ByName(method.Name()); was != nil {
				c.message(was.Input(), method.Input())
				continue
			}
			// An older manager refuses a new method, but a new leader must not write for it what older followers cannot read.
			// The handlers of the methods up to level 5 check that themselves.
			if id := method.Input().Fields().ByName("request_id"); id != nil && level >= featurelevel.Fifth {
				c.declares(id, featurelevel.Declared(id), "level")
			}
		}
	})
}

// A levelCheck compares today's messages with those of a release.
type levelCheck struct {
	release
	level uint32
	seen  map[protoreflect.FullName]bool
}

func (c levelCheck) message(released, today protoreflect.MessageDescriptor) {
	if c.seen[today.FullName()] {
		return
	}
	c.seen[today.FullName()] = true
	for i := range today.Fields().Len() {
		f := today.Fields().Get(i)
		switch was := released.Fields().ByNumber(f.Number()); {
		case f.IsMap() && (f.MapValue().Message() != nil || f.MapValue().Enum() != nil):
			c.Errorf("%s is a map of messages or enums, which featurelevel.Needs does not search", f.FullName())
		case was == nil:
			c.declares(f, featurelevel.Declared(f), "level")
		case f.Message() != nil:
			c.message(was.Message(), f.Message())
		case f.Enum() != nil:
			c.enum(was.Enum(), f.Enum())
		}
	}
}

func (c levelCheck) enum(released, today protoreflect.EnumDescriptor) {
	for i := range today.Values().Len() {
		if v := today.Values().Get(i); released.Values().ByNumber(v.Number()) == nil {
			c.declares(v, featurelevel.DeclaredByValue(v), "value_level")
		}
	}
}

// declares checks the level that an option declares for a field or a value that the release lacks.
func (c levelCheck) declares(d protoreflect.Descriptor, level uint32, option string) {
	if level <= c.level || level > version.FeatureLevel {
		c.Errorf("%s is newer than feature level %d: declare its level with [(skep.model.v1.%s) = N], where N is at most %d",
			d.FullName(), c.level, option, version.FeatureLevel)
	}
}
