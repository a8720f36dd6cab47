package released

import (
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestANewFieldOfAServiceDeclaresAFeatureLevel checks that each field that a release lacks has a level above that of the release.
// Otherwise a manager or agent of that release could get the field, and would ignore it.
func TestANewFieldOfAServiceDeclaresAFeatureLevel(t *testing.T) {
	levels := map[string]uint32{
		"5b875d3": featurelevel.First, "dafcc251": featurelevel.Second, "v0.1.0": featurelevel.Third, "v0.2.0": featurelevel.Fourth,
		"v0.3.0": featurelevel.Fifth,
	}
	eachRelease(t, func(r release) {
		level, known := levels[filepath.Base(r.dir)]
		if !known {
			r.Fatal("add the feature level of this release to the test")
		}
		for _, m := range []proto.Message{&modelv1.ServiceSpec{}, &modelv1.TaskTemplate{}} {
			today := m.ProtoReflect().Descriptor()
			r.checkLevels(level, find(r.T, r.protos(), today.FullName()), today)
		}
	})
}

func (r release) checkLevels(level uint32, released, today protoreflect.MessageDescriptor) {
	for i := range today.Fields().Len() {
		f := today.Fields().Get(i)
		switch was := released.Fields().ByNumber(f.Number()); {
		case f.IsMap() && f.MapValue().Message() != nil:
			r.Errorf("%s is a map of messages, which featurelevel.OfFields does not search", f.FullName())
		case was == nil && featurelevel.Declared(f) <= level:
			r.Errorf("%s is newer than feature level %d: declare its level with [(level) = N]", f.FullName(), level)
		case was != nil && f.Message() != nil:
			r.checkLevels(level, was.Message(), f.Message())
		}
	}
}
