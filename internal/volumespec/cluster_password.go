package volumespec

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var (
	// passwordKey matches the keys of options and contexts whose whole value is hidden. Each driver has its own keys.
	passwordKey = lazy.Regexp(`(?i)pass|secret|token|credential|key$`)
	urlPassword = lazy.Regexp(`(://[^/:@\s]*:)[^/\s]*@`)
)

// VisibleCluster returns a copy of a cluster volume as users may see it: without the passwords in its options, its mount
// options and the contexts of its driver.
func VisibleCluster(v *modelv1.ClusterVolume) *modelv1.ClusterVolume {
	v = proto.CloneOf(v)
	hideValues(v.GetSpec().GetOptions())
	hideValues(v.GetInfo().GetContext())
	for _, a := range v.GetAttachments() {
		hideValues(a.GetContext())
	}
	options := v.GetSpec().GetAccess().GetMountOptions()
	for i := range options {
		options[i] = hideInValue(options[i])
	}
	return v
}

func hideValues(values map[string]string) {
	for key, value := range values {
		if values[key] = hideInValue(value); passwordKey().MatchString(key) {
			values[key] = hiddenPassword
		}
	}
}

func hideInValue(text string) string {
	return urlPassword().ReplaceAllString(HidePasswords(text), "${1}"+hiddenPassword+"@")
}
