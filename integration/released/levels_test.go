package released

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/version"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestANewFieldOfARequestDeclaresAFeatureLevel checks that each field and each value of an enum that the previous release lacks has a
// level above the floor. Otherwise a manager or agent of that release could get the field, and would ignore it.
func TestANewFieldOfARequestDeclaresAFeatureLevel(t *testing.T) {
	t.Parallel()
	r, today := previousRelease(t), controlv1.File_skep_control_v1_control_proto.Services().ByName("Control")
	released, err := r.protos().FindDescriptorByName(today.FullName())
	r.must(err)
	c := levelCheck{r, map[protoreflect.FullName]bool{}}
	for i := range today.Methods().Len() {
		method := today.Methods().Get(i)
		if was := released.(protoreflect.ServiceDescriptor).Methods().ByName(method.Name()); was != nil {
			c.message(was.Input(), method.Input())
			continue
		}
		// An older manager refuses a new method, but a new leader must not write for it what older followers cannot read.
		if id := method.Input().Fields().ByName("request_id"); id != nil && !atTheFloor[method.Name()] {
			c.declares(id, featurelevel.Declared(id), "level")
		}
	}
}

// atTheFloor has the new methods that write only what the previous release can read, until the level rises. checkDeployments
// shows that.
var atTheFloor = map[protoreflect.Name]bool{"DeployStack": true, "RollBackStack": true}

// A levelCheck compares today's messages with those of a release.
type levelCheck struct {
	release
	seen map[protoreflect.FullName]bool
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
			c.numbered(released, f)
		case f.Message() != nil:
			c.message(was.Message(), f.Message())
		case f.Enum() != nil:
			c.enum(was.Enum(), f.Enum())
		}
	}
}

// numbered checks the number of a new field, by which a manager that does not know the field decides whether to ignore it.
func (c levelCheck) numbered(released protoreflect.MessageDescriptor, f protoreflect.FieldDescriptor) {
	if released.ReservedRanges().Has(f.Number()) {
		c.Errorf("%s has the number of a removed field, which older managers ignore", f.FullName())
	}
	if ignorable := proto.GetExtension(f.Options(), modelv1.E_Ignorable).(bool); ignorable != (1000 <= f.Number() && f.Number() <= 1999) {
		c.Errorf("%s has the number %d, but a new field has a number from 1000 to 1999 exactly if it is ignorable", f.FullName(), f.Number())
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
	if level <= featurelevel.Floor || level > version.FeatureLevel {
		c.Errorf("%s is newer than feature level %d: declare its level with [(skep.model.v1.%s) = N], where N is at most %d",
			d.FullName(), featurelevel.Floor, option, version.FeatureLevel)
	}
}
