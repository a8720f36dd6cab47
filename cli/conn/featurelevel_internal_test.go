package conn

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

func TestFlagsAreListedOnlyForFieldsThatExist(t *testing.T) {
	t.Parallel()
	for field := range flagsOfField {
		_, notInModel := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("skep.model.v1." + field))
		_, notInControl := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("skep.control.v1." + field))
		if notInModel != nil && notInControl != nil {
			t.Errorf("there is no field %s", field)
		}
	}
}
